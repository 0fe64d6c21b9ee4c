package consulacl

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// One program with -trust auto sees Consul down, without ACLs, down again, and with ACLs.
func TestAutoTrustsOnlyWhileConsulHasNoACLs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, refused := newFake(), errors.New("connection refused")
		tokens := f.tokens
		f.tokens, f.down = nil, refused
		ac := start(t, f, "auto")
		want := func(when string, r Request, want error) {
			t.Helper()
			c, err := ac.Client(t.Context(), r)
			if err == nil {
				err = c.May(t.Context(), Write, "app/a")
			}
			if !errors.Is(err, want) {
				t.Errorf("%s, %+v gets %v, want %v", when, r, err, want)
			}
		}
		local := Request{Trusted: true}
		want("before Consul's first answer", local, errACLsNotKnown)

		f.change(func() { f.down = nil })
		want("without ACLs", local, nil) // it waits for the next probe
		want("without ACLs", Request{Token: "app"}, ErrDenied)

		f.change(func() { f.down = refused })
		time.Sleep(time.Hour)
		want("during an outage without ACLs", local, nil)

		f.change(func() { f.tokens, f.down = tokens, nil })
		time.Sleep(2 * time.Second)
		want("with ACLs", local, ErrDenied)
		want("with ACLs", Request{Trusted: true, Token: "app"}, nil)
		want("with ACLs", Request{Trusted: true, Token: "app", Plain: true}, ErrDenied)

		f.change(func() { f.down = refused })
		time.Sleep(time.Hour)
		want("during an outage with ACLs", local, ErrDenied)
	})
}

// A stream or a blocking query keeps its Client, and checks its permission again and again.
func TestAClientIsIdentifiedAgainAtEachCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		tokens := f.tokens
		f.tokens = nil
		ac := start(t, f, "auto")
		identify := func(r Request) Client {
			t.Helper()
			c, err := ac.Client(t.Context(), r)
			if err != nil {
				t.Fatal(err)
			}
			return c
		}
		expect := func(who string, c Client, want error) {
			t.Helper()
			ofPrefix := c.AuthorizePrefix(t.Context(), Read, "app/")
			if ofKey := c.May(t.Context(), Read, "app/a"); !errors.Is(ofKey, want) || !errors.Is(ofPrefix, want) {
				t.Errorf("%s gets %v and %v, want %v", who, ofKey, ofPrefix, want)
			}
		}
		local, withToken := identify(Request{Trusted: true}), identify(Request{Trusted: true, Token: "app"})
		overheard := identify(Request{Trusted: true, Token: "app", Plain: true})
		expect("without ACLs, a local client", local, nil)

		f.change(func() { f.tokens = tokens })
		time.Sleep(2 * probeInterval)
		expect("with ACLs, a local client", local, ErrDenied)
		expect("with ACLs, a local client with a token", withToken, nil)
		expect("with ACLs, a client that should use HTTPS", overheard, errPlain)
		remote := identify(Request{Token: "app"})

		f.change(func() { f.tokens = nil })
		time.Sleep(2 * probeInterval)
		expect("without ACLs again, a remote client", remote, ErrDenied)
		if err := remote.Valid(t.Context()); !errors.Is(err, ErrDenied) {
			t.Errorf("without ACLs again, Valid = %v for a remote client", err)
		}
	})
}

func TestAutoWithoutConsulIsLoopback(t *testing.T) {
	o := Options{Log: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry()}
	if err := o.Trust.Set("auto"); err != nil {
		t.Fatal(err)
	}
	ac := run(t, o)
	if c, err := ac.Client(t.Context(), Request{Trusted: true}); err != nil || !c.Free() {
		t.Errorf("a local client isn't trusted: %v", err)
	}
	if _, err := ac.Client(t.Context(), Request{}); !errors.Is(err, ErrDenied) || !strings.Contains(err.Error(), "auto,10.") {
		t.Errorf("a remote client gets %v, want a denial that says how to add its network", err)
	}
}

func TestWhoIsOpenToProxies(t *testing.T) {
	for _, tt := range []struct {
		trust                 string
		acls, confirmed, want bool
	}{
		{"loopback", true, false, true},
		{"10.0.0.0/8,::1", true, false, true},
		{"loopback", true, true, false},
		{"loopback", false, false, false},
		{"auto,10.0.0.0/8", true, false, false},
		{"10.0.0.0/8", true, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFake()
			if !tt.acls {
				f.tokens = nil
			}
			ac := start(t, f, tt.trust)
			time.Sleep(time.Second)
			if ac.LoopbackConfirmed = tt.confirmed; ac.Status().OpenToProxies != tt.want {
				t.Errorf("%+v: the status is %+v", tt, ac.Status())
			}
		})
	}
}
