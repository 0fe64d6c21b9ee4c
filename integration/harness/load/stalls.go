package load

import (
	"context"
	"slices"
	"sync"
	"time"

	"ringkv/integration/harness/oracle"
)

const (
	beat = 10 * time.Millisecond
	// On a busy machine a goroutine often waits up to this long for a core.
	tooLate = 50 * time.Millisecond
)

// A stallWatch finds out when this machine stood still, and the cluster with it.
type stallWatch struct {
	mu     sync.Mutex // guards stalls
	stalls []oracle.Stall
}

// run notes each beat that comes too late, until ctx is done. now is the time of the history.
func (w *stallWatch) run(ctx context.Context, beats <-chan time.Time, now func() int64) {
	for last := now(); ctx.Err() == nil; {
		select {
		case <-beats:
		case <-ctx.Done():
		}
		at, due := now(), last+int64(beat)
		if time.Duration(at-due) >= tooLate {
			w.mu.Lock()
			w.stalls = append(w.stalls, oracle.Stall{From: due, To: at})
			w.mu.Unlock()
		}
		last = at
	}
}

func (w *stallWatch) seen() []oracle.Stall {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.stalls)
}

// Stalled returns for how long the machine has stood still since a time of the history: in all, and
// the longest at a stretch. The cluster may take that much longer for what it promises.
func (l *Load) Stalled(since int64) (all, longest time.Duration) {
	return oracle.Stalled(l.watch.seen(), since, oracle.Never)
}
