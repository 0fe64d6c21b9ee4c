package watch

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/wire"
)

func TestTheWatchesOfEndedTopicsAreFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t).w
		var forgotten atomic.Int64
		w.opt.ForgetWatches = func(to map[chan<- wire.Reply]bool) { forgotten.Add(int64(len(to))) }
		for i := range 2 * forgetBatch {
			w.leave(w.join(keyTarget(fmt.Sprint(i))))
		}
		time.Sleep(3 * linger)
		if got := forgotten.Load(); got != 2*forgetBatch {
			t.Errorf("the watches of %d topics are freed, want %d", got, 2*forgetBatch)
		}
	})
}
