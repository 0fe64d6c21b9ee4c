package coordinator_test

import (
	"errors"
	"testing"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
)

// A read that meets an abandoned transaction aborts it. Its client has written nothing, whatever becomes of the abort.
func TestAnAbortInDoubtIsNoUnknownOutcomeForAReader(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		cut := false // the connections break while the abort is on its way
		co := c.intercepted(2, coordinator.Options{}, func(m message) {
			if cut = cut || m.Op == wire.OpAccept; cut {
				m.replies <- wire.Reply{Node: m.node, Err: wire.ErrNoAnswer}
			} else {
				c.deliver(m)
			}
		})
		id := record.Version{HLC: record.At(time.Now()).HLC, Writer: 7}
		if _, _, err := co.Outcome(t.Context(), id); !cut || !errors.Is(err, coordinator.ErrQuorumUnavailable) {
			t.Errorf("Outcome = %v, want %v; an abort was sent: %t", err, coordinator.ErrQuorumUnavailable, cut)
		}
	})
}
