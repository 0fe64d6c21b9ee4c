package consulacl

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func wantAccessor(t *testing.T, ac *Control, token, want string) {
	t.Helper()
	if got := ac.Accessor(t.Context(), token); got != want {
		t.Errorf("the accessor of %q is %q, want %q", token, got, want)
	}
}

func (f *fake) wantSelfReads(t *testing.T, want int) {
	t.Helper()
	f.change(func() {
		if f.selfReads != want {
			t.Errorf("tokens were read %d times, want %d", f.selfReads, want)
		}
	})
}

func TestAnAuthorizedTokenKeepsItsAccessorInAnOutage(t *testing.T) {
	inOutages(t, func(t *testing.T, f *fake, begin func()) {
		ac := start(t, f, "none")
		want(t, with(t, ac, "app"), "app/a", "read write")
		begin()
		time.Sleep(time.Hour)
		wantAccessor(t, ac, " app ", "accessor of app")
		f.wantSelfReads(t, 1)
	})
}

func TestTheAccessorOfATrustedClientIsReadOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		ac := start(t, f, "loopback")
		gone, hangUp := context.WithCancel(t.Context())
		hangUp()
		var clients sync.WaitGroup
		for range 20 {
			clients.Go(func() {
				if got := ac.Accessor(gone, "app"); got != "accessor of app" {
					t.Errorf("the accessor is %q", got)
				}
			})
		}
		clients.Wait()
		f.change(func() { delete(f.tokens, "app") })
		time.Sleep(time.Hour)
		wantAccessor(t, ac, "app", "accessor of app")
		wantAccessor(t, ac, "", "")
		f.wantSelfReads(t, 1)
	})
}

func TestLookupsOfAccessorsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.took = 0
		ac := start(t, f, "none")
		if err := with(t, ac, "rejected").Valid(t.Context()); !errors.Is(err, ErrDenied) {
			t.Fatal(err)
		}
		wantAccessor(t, ac, "rejected", "")
		f.wantSelfReads(t, 1)
		f.change(func() { f.selfReads = 0 })
		for range 3 {
			wantAccessor(t, ac, "typo", "")
		}
		f.wantSelfReads(t, 1)
		for i := range 2 * accessorLookupBurst {
			wantAccessor(t, ac, fmt.Sprint("random", i), "")
		}
		f.wantSelfReads(t, accessorLookupBurst)
	})
}
