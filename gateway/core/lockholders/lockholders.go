// Package lockholders keeps the end of a session from deleting a later write. A write keeps the holder of its key's lock,
// and the nodes delete the keys of a session with Behavior=delete only some time after it has ended. So a write that
// finds such a holder asks Consul first:
//
//	first attempt    finds the holder, and changes nothing. For any other key, it is the whole write
//	ask Consul       if the session has ended, delete the key, as the nodes are about to
//	second attempt   writes, whatever it finds. A new holder was alive after the write began
//
// If Consul can't say, the write fails without effect, as Consul's own would. Only a release goes on, since it leaves no
// holder. The package also frees the keys of a session that a client destroys through a gateway: see releaser.go. It
// authorizes nothing, and doesn't notice that other sessions end: see repair.Unlock. Start reading at Checker.Write.
package lockholders

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/sessions"
	"ringkv/hashring/protocol/record"
)

// ErrSessionUnknown means that a write had no effect, because Consul can't say whether its key's holder has ended.
var ErrSessionUnknown = errors.New("nothing was written: the end of a session deletes this key, and Consul can't say " +
	"whether that session has ended. Try again once Consul responds")

const (
	// releaseTimeout is how long a release waits for Consul. It takes four requests to prove that a session has ended.
	releaseTimeout = 500 * time.Millisecond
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
}

// NewChecker returns a Checker, or nil if consul is nil. Lock delays count from now.
func NewChecker(consul Sessions, store Changer, now func() time.Time) *Checker {
	if consul == nil {
		return nil
	}
	return &Checker{sessions: consul, store: store, now: now}
}

// An Attempt collects the holders that the first attempt of a write finds. A nil Attempt stops at no key.
type Attempt struct {
	holders  map[string]string // session IDs by key
	released []string
}

// Releases says that the write leaves these keys without a holder, so that no session's end can delete its values.
func (a *Attempt) Releases(keys []string) {
	if a != nil {
		a.released = keys
	}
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
	if err := c.freeIfEnded(ctx, &first); err != nil {
		return err
	}
	return write(nil)
}

// freeIfEnded deletes each key whose holder is known to have ended, provided that this session still holds it.
func (c *Checker) freeIfEnded(ctx context.Context, found *Attempt) error {
	ended, err := c.findEnded(ctx, found)
	if err != nil {
		return fmt.Errorf("%w: %v", ErrSessionUnknown, err)
	}
	ctx = record.WithoutAuthor(ctx) // the session's end deletes the key, and not this client
	var deletions errgroup.Group
	deletions.SetLimit(maxConcurrency)
	for _, key := range slices.Sorted(maps.Keys(found.holders)) {
		holder := found.holders[key]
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

// findEnded returns those of the holders that have ended. It fails unless Consul knows that of each holder which the write
// would keep.
func (c *Checker) findEnded(ctx context.Context, found *Attempt) (map[string]bool, error) {
	isKept := map[string]bool{} // by session
	for key, id := range found.holders {
		isKept[id] = isKept[id] || !slices.Contains(found.released, key)
	}
	var mu sync.Mutex // guards ended
	ended := map[string]bool{}
	lookups, ctx := errgroup.WithContext(ctx)
	lookups.SetLimit(maxConcurrency)
	brief, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	for _, id := range slices.Sorted(maps.Keys(isKept)) {
		lookups.Go(func() error {
			within := ctx // Look has a timeout that outlasts an election in Consul
			if !isKept[id] {
				within = brief
			}
			_, alive, err := c.sessions.Look(within, id)
			mu.Lock()
			defer mu.Unlock()
			ended[id] = err == nil && !alive
			if !isKept[id] || errors.Is(err, sessions.ErrHidden) { // only a session that exists is hidden
				return nil
			}
			return err
		})
	}
	err := lookups.Wait()
	return ended, err
}
