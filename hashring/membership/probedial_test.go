package membership

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"ringkv/hashring/base/machine"
	"ringkv/hashring/placement"
)

// A silentNetwork answers no dial, and counts those that wait.
type silentNetwork struct {
	machine.Network
	test    context.Context
	waiting atomic.Int32
}

func (n *silentNetwork) DialContext(ctx context.Context, _, _ string) (net.Conn, error) {
	n.waiting.Add(1)
	defer n.waiting.Add(-1)
	select {
	case <-ctx.Done():
	case <-n.test.Done():
	}
	return nil, context.DeadlineExceeded
}

func TestProbesOfASilentMachineKeepFewSockets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, client := &silentNetwork{test: t.Context()}, newProbeClient()
		for range 60 {
			ctx, cancel := context.WithTimeout(machine.With(t.Context(), machine.Machine{Network: network}), probeTimeout)
			_, _ = getHealth(ctx, client, placement.Member{Addr: "127.0.0.1:5000"})
			cancel()
		}
		if n := network.waiting.Load(); n == 0 || n > 10 {
			t.Errorf("after 60 probes, %d dials wait", n)
		}
	})
}
