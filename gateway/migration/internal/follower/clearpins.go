package follower

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

// This file marks a pin as clear once ringkv holds no lock under it any more. Until then, a gateway has to look for a
// holder in ringkv before Consul grants a lock under the pin. Afterwards, those locks work without the nodes.

const (
	// LockPollInterval is how often a gateway checks whether a lock that ringkv holds under a new pin has ended.
	LockPollInterval = 5 * time.Second
	// MaxLockDelay is the longest lock delay that Consul allows a session.
	MaxLockDelay = time.Minute
)

// keepPinClear waits until ringkv holds no lock under one of this gateway's pins, and marks the pin as clear in the
// ownership table. It does so again whenever that mark disappears from the table, until ctx is done.
func (f *Follower) keepPinClear(ctx context.Context, pin string) {
	backoff := poll.Backoff{First: RetryInterval, Last: time.Minute, Random: rand.Float64}
	for view := f.awaitStart(ctx); ctx.Err() == nil; view = f.awaitStart(ctx) {
		if slices.Contains(view.Table.ClearPins, pin) || view.PinnedSince.IsZero() || f.clearPin(ctx, pin) == nil {
			f.awaitNext(ctx, view)
		} else {
			// The error isn't logged. While the pin isn't clear, each lock acquisition under it reads ringkv, and
			// reports a failure of that read to its client.
			poll.Pause(ctx, backoff.Next())
		}
	}
}

// clearPin waits until ringkv holds no lock under a pin, and then adds the pin to the ownership table's ClearPins.
func (f *Follower) clearPin(ctx context.Context, pin string) error {
	view, err := f.AwaitOwnPins(ctx)
	if err != nil {
		return err
	}
	locked, example, err := f.LocksUnder(ctx, view, pin, "")
	if example != "" {
		f.Log.Warn("-consul-keys hides keys that ringkv has from the clients of /v1/: copy them into Consul if they are "+
			"needed. ringkv export has them", "entry", pin, "example", example)
	}
	listed := time.Now()
	for err == nil && len(locked) > 0 {
		var rec record.Record
		if rec, err = f.Store.Get(ctx, locked[0], consistent); err == nil && f.mayBeHeld(ctx, &rec) {
			poll.Pause(ctx, LockPollInterval)
			err = ctx.Err()
		} else {
			locked = locked[1:]
		}
	}
	// Wait out the longest lock delay. A key that was deleted when its session ended is missing from the list of locks,
	// but its lock delay may still be running.
	poll.Pause(ctx, time.Until(listed.Add(MaxLockDelay)))
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	_, err = f.Edit(ctx, func(t *ownership.Table) bool {
		// If the pin has left the ownership table during the wait, even briefly, ringkv may have granted new locks
		// under it, so don't mark it as clear.
		uninterrupted := slices.Contains(t.Pins, pin) && f.Current().PinnedSince.Equal(view.PinnedSince)
		isNew := !slices.Contains(t.ClearPins, pin)
		t.ClearPins = append(t.ClearPins, pin)
		return uninterrupted && isNew
	})
	return err
}

// LocksUnder returns the keys of a folder that match a pin, and that may be held in ringkv as locks or semaphores.
// The folder must overlap the pin. LocksUnder also returns, as example, the first key of the folder in ringkv that
// matches the pin, whether it is held or not. Both results leave out folders that have moved back to Consul, of
// which ringkv has only old copies. For a suffix pin such as */.lock, LocksUnder has to list the whole folder.
func (f *Follower) LocksUnder(ctx context.Context, view *ownership.View, pin, folder string) (
	locked []string, example string, _ error,
) {
	mem := f.Router.Values().Open()
	defer mem.Close()
	prefix, _, _ := strings.Cut(pin, "*")
	prefix = max(prefix, folder) // one of the two is a prefix of the other, so max picks the longer one
	scan, values := kv.Scanner{From: f.Store, Prefix: prefix}, kv.NewFetcher(f.Store, consistent, mem)
	scan.Omit = func(key string) bool { return !ownership.Patterns{pin}.Has(key) || view.EntryOf(key).IsReleased() }
	for page, err := range scan.Pages(ctx) {
		if err != nil {
			return nil, "", err
		}
		for rec, err := range values.Records(ctx, page.Keys) {
			if err != nil {
				return nil, "", err
			}
			example = cmp.Or(example, rec.Key)
			if f.mayBeHeld(ctx, rec) {
				locked = append(locked, rec.Key)
			}
		}
	}
	return locked, example, nil
}

// mayBeHeld reports whether rec is a lock that is held or in its lock delay, or a semaphore that may have a holder.
func (f *Follower) mayBeHeld(ctx context.Context, rec *record.Record) bool {
	if locked := rec.Locked(f.Router.Now()); locked || !record.IsSemaphoreKey(rec.Key) {
		return locked
	}
	held, err := f.IsSemaphoreHeld(ctx, rec.Value)
	return held || err != nil
}

// IsSemaphoreHeld reports whether the value of a semaphore's coordination key names a session that is alive.
func (f *Follower) IsSemaphoreHeld(ctx context.Context, value []byte) (bool, error) {
	for _, id := range semaphoreHolders(value) {
		if _, alive, err := f.Sessions.Look(ctx, id); err != nil {
			return false, httpapi.NotReadyf("can't tell whether this semaphore has holders from before -consul-keys "+
				"changed: %v", err)
		} else if alive {
			return true, nil
		}
	}
	return false, nil
}

// semaphoreHolders returns the sessions in the value of a semaphore's coordination key. Consul's Go client stores them
// as the names of an object, and Consul's guide to semaphores as an array.
func semaphoreHolders(value []byte) []string {
	var named struct{ Holders map[string]bool }
	if json.Unmarshal(value, &named) == nil {
		return slices.Collect(maps.Keys(named.Holders))
	}
	var listed struct{ Holders []string }
	_ = json.Unmarshal(value, &listed) // a value of any other form has no holders
	return listed.Holders
}
