package program

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/clusterclock"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// rightClocks are nodes that tell the true time.
type rightClocks struct{}

func (rightClocks) Send(node, _ string, _ *wire.Request, _ time.Time, to chan<- wire.Reply) {
	to <- wire.Reply{Node: node, Response: wire.Response{Status: wire.OK, Version: record.At(time.Now())}}
}

func TestWritesAndRoutesGoByTheCorrectedClock(t *testing.T) {
	for _, skew := range []time.Duration{2 * time.Second, -2 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			snap := new(placement.Snapshot)
			for _, id := range []string{"a", "b", "c"} {
				snap.Members = append(snap.Members, placement.Member{ID: id, Addr: id})
			}
			view, err := placementtest.NewView(placementtest.Chain(t, 3, "a b c"), snap)
			if err != nil {
				t.Fatal(err)
			}
			p := &Program{Clock: clusterclock.New(clusterclock.Options{Peers: rightClocks{},
				View: func() *placement.View { return view }, System: func() time.Time { return time.Now().Add(skew) }})}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go func() { _ = p.Clock.Run(ctx) }()
			synctest.Wait()
			stamped := p.NewVersionClock().Stamp(record.Version{}).Moment()
			for what, at := range map[string]time.Time{"a write": stamped, "a route": p.Keys().Now(), "a lock delay": p.now()} {
				if ahead := time.Until(at); ahead.Abs() > time.Millisecond {
					t.Errorf("with a skew of %v, the time of %s is %v ahead", skew, what, ahead)
				}
			}
		})
	}
}
