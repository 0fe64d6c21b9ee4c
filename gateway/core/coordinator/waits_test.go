package coordinator_test

import (
	"context"
	"regexp"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/reqtrace"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// wantWaits runs a request, and compares what it has waited for with a regular expression.
func wantWaits(t *testing.T, what, want string, request func(context.Context) error) {
	t.Helper()
	var notes reqtrace.Notes
	notes.Begin(t.Context(), time.Now())
	if err := request(&notes); err != nil || !regexp.MustCompile(want).MatchString(notes.Waits()) {
		t.Errorf("%s has waited for %q, want %s; its error is %v", what, notes.Waits(), want, err)
	}
}

func TestARequestNotesTheLateNodes(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		c.set("b", func(n *testNode) { n.delay = 300 * time.Millisecond })
		c.set("c", func(n *testNode) { n.mute = true })
		const want = `^node [bc] [56]\d\dms, node [bc] [56]\d\dms$`
		wantWaits(t, "a write", want, func(ctx context.Context) error {
			_, err := co.Put(ctx, record.Record{Key: "k", Value: []byte("v")})
			return err
		})
		wantWaits(t, "a read", want, func(ctx context.Context) error {
			_, err := co.Get(ctx, "k", coordinator.ReadOptions{})
			return err
		})
		wantWaits(t, "a list", want, func(ctx context.Context) error {
			_, err := co.List(ctx, "", "", 10, coordinator.ReadOptions{})
			return err
		})
	})
}

func TestAReadNotesAnotherGatewaysTransaction(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		slow := c.intercepted(1, coordinator.Options{}, func(m message) {
			if m.Op == wire.OpAccept {
				c.deliverAfter(400*time.Millisecond, m)
			} else {
				c.deliver(m)
			}
		})
		c.messages.Go(func() { _ = setAll(t.Context(), slow, "x", "y") }) // the read may abort it
		time.Sleep(20 * time.Millisecond)                                 // fake time
		wantWaits(t, "a read", `^another transaction or lock \d{3}ms$`, func(ctx context.Context) error {
			_, err := c.coordinator(2, 0, coordinator.Options{}).Get(ctx, "x", coordinator.ReadOptions{})
			return err
		})
	})
}
