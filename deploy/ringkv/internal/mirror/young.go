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

func (y youngKeys) forgetOld() {
	maps.DeleteFunc(y, func(_ uint64, created int64) bool { return !isRecentCreation(created) })
}
