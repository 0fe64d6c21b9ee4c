package replica

import (
	"context"
	"maps"
	"strings"
	"sync"

	"ringkv/hashring"
	"ringkv/node/store"
)

// Locked is the set of keys that a replica stores with a holder, for package repair to free them.
type Locked struct {
	mu      sync.Mutex
	holders map[string]string // the session of each key, in lower case
	First   chan struct{}     // holds a wake-up after the set has ceased to be empty
}

// Locked returns the keys that have a holder. Those of earlier runs appear soon after Run begins.
func (r *Replica) Locked() *Locked { return &r.locked }

// Each calls f with each key and its session in lower case, and returns their number. The committer
// waits meanwhile. f may be nil.
func (l *Locked) Each(f func(key, session string)) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f != nil {
		for key, session := range l.holders {
			f(key, session)
		}
	}
	return len(l.holders)
}

func (l *Locked) set(key, session string) {
	if session == "" {
		delete(l.holders, key)
	} else if l.holders[key] = strings.ToLower(session); len(l.holders) == 1 && len(l.First) == 0 {
		l.First <- struct{}{} // has room, since senders hold mu
	}
}

// apply takes in a batch that is durable.
func (l *Locked) apply(b *batch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(b.dropped) > 0 {
		maps.DeleteFunc(l.holders, func(key, _ string) bool { return b.dropped[hashring.SlotOf(key)] != nil })
	}
	for i := range b.out.Records {
		l.set(b.out.Records[i].Key, b.out.Records[i].Holder())
	}
}

// findLocked adds the locks of earlier runs. A damaged record is added when it is repaired.
func (r *Replica) findLocked(ctx context.Context) {
	for slot := 0; slot < hashring.Slots && ctx.Err() == nil; slot++ {
		var marked []string
		if !r.store.Plain(slot) { // Heads fails only if the store is closed
			_ = r.store.Heads(slot, "", func(key string, h store.Head) bool {
				if h.Marked && !h.Deleted {
					marked = append(marked, key)
				}
				return true
			})
		}
		for _, key := range marked {
			r.locked.mu.Lock() // during the read, so that it can't overwrite what a later batch has set
			if rec, err := r.Stored(key, false); err == nil {
				r.locked.set(key, rec.Holder())
			}
			r.locked.mu.Unlock()
		}
	}
}
