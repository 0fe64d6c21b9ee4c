// Package holders keeps the end of a session from deleting a later write. A write keeps the holder of its key's lock,
// and the nodes delete the keys of a session with Behavior=delete only some time after it has ended. So a write that
// finds such a holder asks Consul first:
//
//	first attempt    finds the holder, and changes nothing. For any other key, it is the whole write
//	ask Consul       if the session has ended, delete the key, as the nodes are about to
//	second attempt   writes, whatever it finds. A new holder was alive after the write began
//
// If Consul doesn't respond soon, the write keeps the holder. The package authorizes nothing, and doesn't free the keys
// that nobody writes: see repair.Unlock. Start reading at Checker.Write.
package holders

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/record"
)

const (
	// lookupTimeout is how long a write waits for Consul. It takes four requests to prove that a session has ended.
	lookupTimeout = 500 * time.Millisecond
	// outageTimeout replaces lookupTimeout after a lookup has timed out, until one gets a response. One write in each
	// probeInterval still waits for lookupTimeout, since even a healthy Consul may need more than outageTimeout.
	outageTimeout = 25 * time.Millisecond
	probeInterval = 5 * time.Second
	// maxConcurrency bounds the lookups, and then the deletions, that one transaction has in flight.
	maxConcurrency = 8
)

// Sessions looks up sessions in Consul. *sessions.Consul implements it, and documents the method. It uses the program's
// own token, and fails for a session that ACLs hide.
type Sessions interface {
	Look(ctx context.Context, id string) (lock record.Lock, alive bool, err error)
}

// A Changer changes one key atomically. *coordinator.Coordinator implements it, and documents the method.
type Changer interface {
	Change(ctx context.Context, key string, f func(held record.Record) *record.Record) (before, after record.Record, err error)
}

// A Checker checks the holders that writes find. It is safe for concurrent use. A nil Checker checks nothing.
type Checker struct {
	sessions Sessions
	store    Changer
	now      func() time.Time
	// lastProbe is when a write last began to wait for lookupTimeout during an outage. It is nil while Consul responds.
	lastProbe atomic.Pointer[time.Time]
}

// NewChecker returns a Checker, or nil if sessions is nil. Lock delays count from now.
func NewChecker(sessions Sessions, store Changer, now func() time.Time) *Checker {
	if sessions == nil {
		return nil
	}
	return &Checker{sessions: sessions, store: store, now: now}
}

// An Attempt collects the holders that the first attempt of a write finds. A nil Attempt stops at no key.
type Attempt struct {
	holders map[string]string // session IDs by key
}

// StopsAt reports whether the attempt must change nothing, because its key ends with a session. A store may call the
// function of a write several times, and acts on the last call. So only the last call of StopsAt or StopsAtAny counts.
func (a *Attempt) StopsAt(key string, held record.Record) bool {
	if a == nil {
		return false
	}
	clear(a.holders)
	a.note(key, held)
	return len(a.holders) > 0
}

// StopsAtAny is StopsAt for several keys, whose records are in held.
func (a *Attempt) StopsAtAny(keys []string, held map[string]record.Record) bool {
	if a == nil {
		return false
	}
	clear(a.holders)
	for _, key := range keys {
		a.note(key, held[key])
	}
	return len(a.holders) > 0
}

func (a *Attempt) note(key string, held record.Record) {
	if !held.EndsWithSession() {
		return
	}
	if a.holders == nil {
		a.holders = map[string]string{}
	}
	a.holders[key] = held.Holder()
}

// Write calls write, which must pass the records that it finds to the Attempt. If the Attempt stops it, write must change
// nothing, and return nil. Write then frees the keys whose sessions have ended, and calls write again.
func (c *Checker) Write(ctx context.Context, write func(*Attempt) error) error {
	if c == nil {
		return write(nil)
	}
	var first Attempt
	if err := write(&first); err != nil || len(first.holders) == 0 {
		return err
	}
	if err := c.freeIfEnded(ctx, first.holders); err != nil {
		return err
	}
	return write(nil)
}

// freeIfEnded deletes each key whose holder is known to have ended, provided that this session still holds it.
func (c *Checker) freeIfEnded(ctx context.Context, holders map[string]string) error {
	ended := c.findEnded(ctx, slices.Compact(slices.Sorted(maps.Values(holders))))
	ctx = record.WithoutAuthor(ctx) // the session's end deletes the key, and not this client
	var deletions errgroup.Group
	deletions.SetLimit(maxConcurrency)
	for _, key := range slices.Sorted(maps.Keys(holders)) {
		holder := holders[key]
		if !ended[holder] {
			continue
		}
		deletions.Go(func() error {
			_, _, err := c.store.Change(ctx, key, func(held record.Record) *record.Record {
				return held.AfterSessionEnd(holder, c.now())
			})
			return err
		})
	}
	return deletions.Wait()
}

// findEnded returns those sessions of which Consul says in time that they have ended.
func (c *Checker) findEnded(ctx context.Context, sessions []string) map[string]bool {
	limited, cancel := context.WithTimeout(ctx, c.timeout())
	defer cancel()
	var (
		mu        sync.Mutex // guards ended and responded
		ended     = map[string]bool{}
		responded bool
		lookups   errgroup.Group
	)
	lookups.SetLimit(maxConcurrency)
	for _, id := range sessions {
		lookups.Go(func() error {
			if limited.Err() != nil {
				return nil
			}
			_, alive, err := c.sessions.Look(limited, id)
			mu.Lock()
			defer mu.Unlock()
			ended[id] = err == nil && !alive
			responded = responded || err == nil
			return nil
		})
	}
	_ = lookups.Wait() // a failed lookup fails no write
	switch {
	case responded:
		c.lastProbe.Store(nil)
	case limited.Err() != nil && ctx.Err() == nil: // a client that hangs up says nothing about Consul
		c.lastProbe.CompareAndSwap(nil, new(time.Now()))
	}
	return ended
}

// timeout returns how long the next write may wait for Consul.
func (c *Checker) timeout() time.Duration {
	last := c.lastProbe.Load()
	if last == nil {
		return lookupTimeout
	}
	if time.Since(*last) >= probeInterval && c.lastProbe.CompareAndSwap(last, new(time.Now())) {
		return lookupTimeout
	}
	return outageTimeout
}
