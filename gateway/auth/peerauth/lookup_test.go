package peerauth

import (
	"context"
	"log/slog"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestAGatewayDoesNotFollowTheList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		consul := &catalog{all: []Entry{node, gateway, keyless}}
		var lookups atomic.Int64
		c := New(Options{Own: "self", List: consul.list, Log: slog.New(slog.DiscardHandler),
			Find: func(_ context.Context, key string) (found bool, _ error) {
				lookups.Add(1)
				consul.set(func() {
					found = slices.ContainsFunc(consul.all, func(e Entry) bool { return e.Key == key })
				})
				return found, nil
			}})
		go func() { _ = c.Run(t.Context()) }() // it never fails
		if pass(time.Minute); c.IsListed() {
			t.Error("it is listed before Consul has it")
		}
		consul.set(func() { consul.all = append(consul.all, self) })
		if pass(2 * time.Second); !c.IsListed() {
			t.Fatal("it isn't listed")
		}
		lookups.Store(0)
		if pass(time.Hour); consul.asked != 0 || lookups.Load() != 0 {
			t.Errorf("%d lists, and %d lookups once it was listed", consul.asked, lookups.Load())
		}

		knows := func(key string) bool { return c.knowsByLookup(t.Context(), key) }
		if !knows("gateway") || knows("unknown") || !knows("gateway") || lookups.Load() != 2 {
			t.Errorf("it should know the listed gateway alone, by 2 lookups: %d", lookups.Load())
		}
		consul.set(func() { consul.all = []Entry{self, node, keyless} })
		if pass(pollInterval); knows("gateway") {
			t.Error("it still knows a gateway that has left")
		}
		if _, err := c.Admit(httptest.NewRequest("GET", "/wire", nil)); err == nil {
			t.Error("a gateway admits a caller")
		}
	})
}

func TestANodeRestsBetweenSlowLists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lists atomic.Int64
		c := New(Options{Own: "self", Log: slog.New(slog.DiscardHandler),
			List: func(context.Context) ([]Entry, bool, error) {
				lists.Add(1)
				time.Sleep(time.Second)
				return []Entry{self, gateway}, true, nil
			}})
		ctx, stop := context.WithCancel(t.Context())
		go func() { _ = c.Run(ctx) }() // it never fails
		for range 600 {                // for a minute, new gateways keep calling
			c.Look()
			pass(100 * time.Millisecond)
		}
		stop()
		if pass(time.Second); lists.Load() < 15 || lists.Load() > 25 {
			t.Errorf("%d lists of a second each in a minute, want about 20", lists.Load())
		}
	})
}
