//go:build linux

package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// A watched is a key or a folder, and the clients that wait for its changes.
type watched struct {
	path    string     // with a query
	key     string     // the first key in the answer, which is the one that changes
	entries int        // in each answer
	clients []endpoint // where each client asks
	// reader returns the function by which a client waits for the next mark. Without it, clients send blocking queries.
	reader func(*client) func() (mark uint64, err error)

	mark uint64 // of the last change
}

// watchers are clients in blocking queries or streams. A change stores its time in the flags of a key, so a
// client knows from the answer itself whether it has the change, and how late.
type watchers struct {
	tally // its latencies are from the PUT until a client has the change
	stop  func()

	state     sync.Mutex // guards pending, and the mark of each watched
	pending   int        // pairs of a change and a client that doesn't have it yet
	delivered chan struct{}
}

// startWatchers returns once each client has its first answer, or after a minute with an error. A
// few clients start at a time. The caller must call stop, also after an error.
func startWatchers(ctx context.Context, all ...*watched) (*watchers, error) {
	ctx, cancel := context.WithCancel(ctx)
	var clients sync.WaitGroup
	w := &watchers{stop: func() { cancel(); clients.Wait() }, delivered: make(chan struct{}, 1)}
	timeout, done := context.WithTimeout(ctx, time.Minute)
	defer done()
	const atOnce = 4
	starting, started := semaphore.NewWeighted(atOnce), 0
	tooSlow := func() error {
		return fmt.Errorf("only about %d clients got their first answer: %s", started, w.problems())
	}
	for _, target := range all {
		for _, e := range target.clients {
			if starting.Acquire(timeout, 1) != nil {
				return w, tooSlow()
			}
			started++
			c := e.client(ctx)
			next := func() (uint64, error) { return c.watch(target.path, target.entries) }
			if target.reader != nil {
				next = target.reader(c)
			}
			clients.Go(func() { w.follow(c, target, next, sync.OnceFunc(func() { starting.Release(1) })) })
		}
	}
	if starting.Acquire(timeout, atOnce) != nil {
		return w, tooSlow()
	}
	return w, nil
}

// follow is the loop of one client.
func (w *watchers) follow(c *client, target *watched, next func() (uint64, error), answered func()) {
	defer c.close()
	for seen := uint64(0); c.ctx.Err() == nil; {
		mark, err := next()
		if err != nil {
			w.failed(c.ctx, err)
			continue
		}
		answered()
		w.state.Lock()
		if mark == target.mark && mark != seen {
			seen = mark
			w.answered(time.Since(time.UnixMicro(int64(mark))))
			if w.pending--; w.pending == 0 && len(w.delivered) == 0 {
				w.delivered <- struct{}{}
			}
		}
		w.state.Unlock()
	}
}

// change changes a target, whose clients must all have its last change. A PUT that fails is counted
// and repeated, since it may or may not have happened.
func (w *watchers) change(c *client, target *watched) (err error) {
	mark := uint64(time.Now().UnixMicro())
	w.state.Lock()
	target.mark = mark
	w.pending += len(target.clients)
	w.state.Unlock()
	for range 10 {
		if err = c.put(target.key, mark); err == nil {
			return nil
		}
		w.failed(c.ctx, err)
	}
	return fmt.Errorf("change %s: %w", target.key, err)
}

// await waits until all clients have all changes, and returns how many deliveries are missing.
func (w *watchers) await(ctx context.Context, most time.Duration) (missed int) {
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	for {
		w.state.Lock()
		missed = w.pending
		w.state.Unlock()
		if missed == 0 || ctx.Err() != nil {
			return missed
		}
		select {
		case <-w.delivered:
		case <-ctx.Done():
		}
	}
}
