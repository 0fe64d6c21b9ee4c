package coordinator_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

// Clients of one gateway raise a counter without a pause. The last winner must have no head start, and fairness
// must cost no round trip: an increment takes a Get, a read of the contended key, a prepare and an accept.
func TestClientsOfACounterTakeTurns(t *testing.T) {
	tier.CI(t)
	const clients, increments, roundTrip = 8, 800, 2 * time.Millisecond
	wins := make([]int, clients)
	total := crowd(t, 1, clients, increments*4*roundTrip,
		func(ctx context.Context, co *coordinator.Coordinator, client int) (int, error) {
			won, err := increment(ctx, co, client)
			wins[client] += won
			return won, err
		})
	// Too many wins mean that several clients have won on the same version.
	if total < increments*99/100 || total > increments*101/100 {
		t.Errorf("the clients have won %d times in all, want about %d", total, increments)
	}
	// The scheduler picks each winner. Both bounds are over five standard deviations from an even share.
	const even = increments / clients
	if slices.Min(wins) < even/2 || slices.Max(wins) > even*8/5 {
		t.Errorf("the clients have won %v times, want about %d each", wins, even)
	}
}

// A loser that arrives after the winner's accept was sent needs a read, for which the winner waits.
func TestTheWinnerIsAnsweredAfterALateLoser(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.connected(0, 0)
		mustPut(t, co, "k", "old")
		lose := func() {
			_, err := co.PutIf(t.Context(), valued("k", "lost"), func(record.Record) bool { return false })
			wantError(t, err, coordinator.ErrPreconditionFailed, true)
		}
		lose() // makes the key contended
		var loser sync.WaitGroup
		var lostAt time.Time
		c.nodes["a"].before(wire.OpAccept, sync.OnceFunc(func() {
			loser.Go(func() { lose(); lostAt = time.Now() })
		}))
		_, err := overwrite(t.Context(), co, 1)
		wonAt := time.Now()
		loser.Wait()
		if err != nil || !wonAt.Equal(lostAt) { // fake time
			t.Errorf("the winner gets %v, %v before the loser", err, lostAt.Sub(wonAt))
		}
	})
}
