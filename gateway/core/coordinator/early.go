package coordinator

import "sync"

// This file answers a transaction once its decision is durable, and stores the new values afterwards. Whoever meets a
// pending record meanwhile looks up the decision, as after a gateway's crash.

// maxEarlyBytes bounds the old and new values of such a transaction for each of its permits, since no request's memory
// budget covers them after the answer.
const maxEarlyBytes = 16 << 10

// mayAnswerEarly reports whether a committed transaction stores its new values after the answer. With near nodes, that
// would cost the next reader more than it saves. A lock has to be in its key before its holder hears of it. And a
// transaction that is dated ahead has to delay its answer anyway: see commitWait.
func (r *transactionRun) mayAnswerEarly(newBytes int) bool {
	return r.isFar() && !r.Locking && int(r.oldValueBytes.Load())+newBytes <= r.permits*maxEarlyBytes &&
		!r.members[0].leadingBallot.Moment().After(r.c.clock.Now())
}

// finishing owns the goroutines that go on after a response: those of transactions, and of VoidRewrites.
type finishing struct {
	mu     sync.Mutex
	closed bool
	all    sync.WaitGroup
}

// run starts rest in the background. After Close, it calls rest itself.
func (f *finishing) run(rest func()) {
	f.mu.Lock()
	if f.closed {
		defer rest()
	} else {
		f.all.Go(rest)
	}
	f.mu.Unlock()
}

// Close waits until all transactions that have been answered have stored their values, or run out of time. Voids
// in the background get one more try.
func (c *Coordinator) Close() {
	c.close()
	c.finishing.mu.Lock()
	c.finishing.closed = true
	c.finishing.mu.Unlock()
	c.finishing.all.Wait()
}
