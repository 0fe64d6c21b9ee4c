package folders

import (
	"context"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
)

// MaxOrdered is the number of keys up to which a list with values keeps ordered records in order.
const MaxOrdered = 10_000

const (
	passesBeforePause = 3
	orderTimeout      = 2 * time.Second // no further pass begins after this, once there were minPasses
	minPasses         = 8
)

// runInOrder is run, repeated until a pass finds the ordered records as the pass before left them.
//
// One pass reads its keys at different moments. It may find a semaphore's .lock with a new holder, and
// yet miss the key that this holder locked before, so that the client would evict the holder. If .lock
// is the same in the next pass, that pass began after it was written, and has all earlier writes.
func (u *update) runInOrder(ctx context.Context) error {
	for pass, began := 1, time.Now(); ; pass++ {
		before, passBegan := u.next.ordered, time.Now()
		u.unlocked = false
		if err := u.run(ctx); err != nil {
			return err
		}
		if !u.needsValues() || u.next.Keys > MaxOrdered || u.next.ordered == before && !u.unlocked {
			return nil
		}
		if GivesUp(pass, began) {
			return &coordinator.Error{Err: coordinator.ErrOverloaded, NoEffect: true,
				Detail: "locks or transactions change this folder faster than it can be listed: try " +
					"again, or list a smaller folder"}
		}
		u.opt.Pause = PauseAfter(pass, passBegan)
	}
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

// GivesUp reports whether a list that began at some time, and has made so many passes, makes no more.
func GivesUp(passes int, began time.Time) bool {
	return passes >= minPasses && time.Since(began) > orderTimeout
}

// PauseAfter returns the pause that the next pass of a list asks of writers, given when its last one
// began. That is long enough for the ballots under way to end, and for two passes.
func PauseAfter(passes int, lastBegan time.Time) time.Duration {
	if passes < passesBeforePause {
		return 0
	}
	return min(3*time.Since(lastBegan)+time.Duration(passes)*5*time.Millisecond, wire.MaxPause)
}
