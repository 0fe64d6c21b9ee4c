package keydir

import (
	"slices"
	"strings"
)

// An expiry has the keys of one slot that expire. Keys that don't cost nothing. Its table guards
// it.
type expiry struct {
	at      map[string]int64 // Unix seconds
	soonest int64            // no key expires before this time
}

// set remembers when key expires, 0 for never.
func (x *expiry) set(key string, at int64) {
	if at == 0 {
		delete(x.at, key)
		return
	}
	if x.at == nil {
		x.at = map[string]int64{}
	}
	if len(x.at) == 0 || at < x.soonest {
		x.soonest = at
	}
	x.at[strings.Clone(key)] = at
}

// Expired returns at most `most` undamaged keys of a slot that expire at now or earlier. It
// examines all keys of the slot that have an expiry time, if one of them may be due.
func (x *Index) Expired(slot int, now int64, most int) (keys []string) {
	t := x.table(slot)
	t.mu.Lock()
	defer t.mu.Unlock()
	due := &t.expiry
	if len(due.at) == 0 || due.soonest > now {
		return nil
	}
	due.soonest = 1<<63 - 1
	for key, at := range due.at {
		due.soonest = min(due.soonest, at)
		if at > now {
			continue
		}
		if i := t.findLocked(key); !t.entries[i].has(flagDamaged) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys[:min(most, len(keys))]
}
