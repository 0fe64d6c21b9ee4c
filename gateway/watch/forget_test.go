package watch

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/wire"
)

type forgettingPeers struct {
	coordinator.Peers
	forgotten atomic.Int64
}

func (p *forgettingPeers) ForgetWatches(to map[chan<- wire.Reply]bool) {
	p.forgotten.Add(int64(len(to)))
}

func TestTheWatchesOfEndedTopicsAreFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t).w
		peers := &forgettingPeers{Peers: w.opt.Peers}
		w.opt.Peers = peers
		for i := range 2 * forgetBatch {
			w.leave(w.join(keyTarget(fmt.Sprint(i))))
		}
		time.Sleep(3 * linger)
		if got := peers.forgotten.Load(); got != 2*forgetBatch {
			t.Errorf("the watches of %d topics are freed, want %d", got, 2*forgetBatch)
		}
	})
}
