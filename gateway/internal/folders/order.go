package folders

import (
	"context"
	"errors"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/record"
)

// MaxOrdered is the number of keys up to which a list with values fails if it can't keep ordered records in
// order. A longer one is answered all the same, and says so: see Snapshot.Unordered.
const MaxOrdered = 10_000

// runInOrder is run, repeated until a pass finds the ordered records as the pass before left them.
//
// One pass reads its keys at different moments. It may find a semaphore's .lock with a new holder, and
// yet miss the key that this holder locked before, so that the client would evict the holder. If .lock
// is the same in the next pass, that pass began after it was written, and has all earlier writes.
func (u *update) runInOrder(ctx context.Context) error {
	err := kv.UntilStable(func(pause time.Duration) (bool, error) {
		before := u.next.ordered
		u.unlocked, u.opt.Pause = false, pause
		err := u.run(ctx)
		return !u.needsValues() || u.next.ordered == before && !u.unlocked, err
	})
	unstable := errors.Is(err, kv.ErrUnstable)
	if unstable && u.next.Keys <= MaxOrdered {
		return &coordinator.Error{Err: coordinator.ErrOverloaded, NoEffect: true,
			Detail: "locks or transactions change this folder faster than it can be listed: try " +
				"again, or list a smaller folder"}
	}
	if err != nil && !unstable {
		return err
	}
	if u.next.Unordered != unstable { // clients may share u.next, so a copy gets the mark
		marked := u.next.with(nil)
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

// noteDeleted asks for another pass if e is an ordered tombstone that no pass has found yet. That holds
// for a key that the snapshot lacks, too: it may have come and gone since the pass before looked at it.
func (u *update) noteDeleted(e coordinator.Entry) {
	if t := (tombstone{e.Key, e.Stored}); e.Deleted() && e.Ordered && u.needsValues() && !u.tombstones[t] {
		if u.tombstones == nil {
			u.tombstones = map[tombstone]bool{}
		}
		u.tombstones[t], u.unlocked = true, true
	}
}
