package mirror

import (
	"maps"
	"time"

	"github.com/cespare/xxhash/v2"
)

const (
	// A key that the running mirror has created after its first copy is young for youngAge. All other keys are old.
	youngAge = time.Hour
	// maxYoungKeys bounds the memory. Further keys are old at once, so the guard errs on the side of stopping.
	maxYoungKeys = 400_000
)

// youngKeys has the Unix time at which each young key was created, by the hash of its name. Keys with a TTL are not
// among them.
type youngKeys map[uint64]int64

func (y youngKeys) has(key string) bool {
	created, isNoted := y[xxhash.Sum64String(key)]
	return isNoted && isRecentCreation(created)
}

func isRecentCreation(created int64) bool { return time.Since(time.Unix(created, 0)) < youngAge }

// noteCreations comes before the step with these changes, whose response may get lost.
func (y youngKeys) noteCreations(changes []*change) {
	for _, c := range changes {
		if !c.before.exists() && c.entry().isPermanent() && len(y) < maxYoungKeys {
			y[xxhash.Sum64String(c.key)] = time.Now().Unix()
		}
	}
}

// noteDeletions comes after the step with these changes.
func (y youngKeys) noteDeletions(changes []*change) {
	for _, c := range changes {
		if !c.entry().isPermanent() {
			delete(y, xxhash.Sum64String(c.key))
		}
	}
}

// inheritYouth takes a deleted key for one of the young keys of an earlier run, which has ended in the middle of a deletion.
// Otherwise the guard could stop a deletion that it has passed, and the copy would keep a part of a folder.
func (r *run) inheritYouth(c *change) {
	if r.inheritedYoung > 0 && c.isDeletion() && c.before.isPermanent() && !r.young.has(c.key) {
		r.young[xxhash.Sum64String(c.key)] = time.Now().Unix()
		r.inheritedYoung--
	}
}

// youngKeysAfter returns Checkpoint.YoungKeys for a step that doesn't end its batch.
func (r *run) youngKeysAfter(changes []*change) int {
	left, deletes := len(r.young)+r.inheritedYoung, r.at.YoungKeys > 0
	for _, c := range changes {
		deletes = deletes || c.isDeletion()
		if c.isDeletion() && r.young.has(c.key) {
			left--
		}
	}
	if !deletes {
		return 0
	}
	return left
}

func (y youngKeys) forgetOld() {
	maps.DeleteFunc(y, func(_ uint64, created int64) bool { return !isRecentCreation(created) })
}
