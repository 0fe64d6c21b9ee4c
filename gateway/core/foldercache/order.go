package foldercache

import (
	"context"
	"errors"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// MaxOrdered is the number of keys up to which a list with values fails if it can't keep ordered records in
// order. A longer one is answered all the same, and says so: see Snapshot.Unordered.
const MaxOrdered = 10_000

// If each pass of a list takes slowPass or more, as in a far zone, the list begins again for up to slowPassesTimeout. Its
// pause and the writers' turn after it take up to two seconds, so one call of kv.UntilStable may get no whole pause.
const (
	slowPass          = 20 * time.Millisecond
	slowPassesTimeout = 6 * time.Second
)

// A read of a Quiet folder gives up after both quietTimeout and minQuietPasses, or after maxQuietPasses.
const (
	quietTimeout   = 250 * time.Millisecond
	minQuietPasses = 3
	maxQuietPasses = 100
)

// runUntilQuiet is runInOrder, repeated for a Quiet folder until a pass finds nothing new. Each key was then the
// same at two reads, so all were at the moment between the passes. Plain writes are never held off for that.
func (u *update) runUntilQuiet(ctx context.Context) (quiet bool, err error) {
	for passes, began := 1, time.Now(); ; passes++ {
		if err := u.runInOrder(ctx); err != nil || !u.format.Quiet {
			return false, err
		}
		if u.quiet || passes >= minQuietPasses && time.Since(began) > quietTimeout || passes == maxQuietPasses {
			return u.quiet, nil
		}
	}
}

// runInOrder is run, repeated until a pass finds the ordered records as the pass before left them.
//
// One pass reads its keys at different moments. It may find a semaphore's .lock with a new holder, and
// yet miss the key that this holder locked before, so that the client would evict the holder. If .lock
// is the same in the next pass, that pass began after it was written, and has all earlier writes.
func (u *update) runInOrder(ctx context.Context) error {
	allAreSlow := true
	pass := func(pause time.Duration) (bool, error) {
		before, passBegan := u.next.ordered, time.Now()
		u.unlocked, u.opt.Pause = false, pause
		err := u.run(ctx)
		allAreSlow = allAreSlow && time.Since(passBegan) >= slowPass
		return !u.format.Values || u.next.ordered == before && !u.unlocked, err
	}
	fails := func(err error) bool {
		return errors.Is(err, kv.ErrUnstable) && (u.next.Keys <= MaxOrdered || u.format.Stream)
	}
	began := time.Now()
	err := kv.UntilStable(pass)
	for fails(err) && allAreSlow && time.Since(began) < slowPassesTimeout {
		err = kv.UntilStable(func(time.Duration) (bool, error) { return pass(wire.MaxPause) })
	}
	unstable := errors.Is(err, kv.ErrUnstable)
	if fails(err) {
		return &coordinator.Error{Err: limits.ErrOverloaded, NoEffect: true,
			Detail: "locks or transactions change this folder faster than it can be listed: try " +
				"again, or list a smaller folder"}
	}
	if err != nil && !unstable {
		return err
	}
	if u.next.Unordered != unstable { // clients may share u.next, so a copy gets the mark
		marked := u.next.with(nil, u.format, u.client)
		u.next.Release()
		u.next, marked.Unordered = marked, unstable
	}
	return nil
}

// A tombstone is one deletion of a key.
type tombstone struct {
	key    string
	stored record.Version
}

// noteDeleted asks for another pass if e is a tombstone that matters, and that no pass has found yet. That holds
// for a key that the snapshot lacks, too: it may have come and gone since the pass before looked at it.
func (u *update) noteDeleted(e coordinator.Entry) {
	matters := e.Ordered && u.format.Values || u.format.Quiet
	if t := (tombstone{e.Key, e.Stored}); e.Deleted() && matters && !u.tombstones[t] {
		if u.tombstones == nil {
			u.tombstones = map[tombstone]bool{}
		}
		u.tombstones[t], u.unlocked = true, u.unlocked || e.Ordered
	}
}
