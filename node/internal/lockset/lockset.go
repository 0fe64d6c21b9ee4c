// Package lockset keeps the set of keys that a node stores with a lock holder or as part of an unfinished
// transaction, so that package repair can free them without reading the store. It is a hint, and decides
// nothing. Start reading at Set.
package lockset

import (
	"context"
	"maps"
	"strings"
	"sync"

	"ringkv/gateway/record"
	"ringkv/hashring"
	"ringkv/node/store"
)

// A Set holds the locked keys of one store. It is safe for concurrent use.
type Set struct {
	mu      sync.Mutex
	holders map[string]string // the session of each key, in lower case
	first   chan struct{}

	unfinished      map[string]Unfinished // by key
	firstUnfinished chan struct{}
}

// New returns an empty Set.
func New() *Set {
	return &Set{holders: map[string]string{}, first: make(chan struct{}, 1),
		unfinished: map[string]Unfinished{}, firstUnfinished: make(chan struct{}, 1)}
}

// First returns a channel that holds a wake-up after Len has ceased to be 0.
func (s *Set) First() <-chan struct{} { return s.first }

// Len returns the number of keys that a session holds.
func (s *Set) Len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.holders)
}

// Each calls f with each key, and its session in lower case. Apply waits meanwhile.
func (s *Set) Each(f func(key, session string)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, session := range s.holders {
		f(key, session)
	}
}

// Apply takes in a batch that the store has made durable.
func (s *Set) Apply(b *store.Batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(b.Drop) > 0 {
		var dropped [hashring.Slots]bool
		for _, slot := range b.Drop {
			dropped[slot] = true
		}
		maps.DeleteFunc(s.holders, func(key, _ string) bool { return dropped[hashring.SlotOf(key)] })
		maps.DeleteFunc(s.unfinished,
			func(key string, _ Unfinished) bool { return dropped[hashring.SlotOf(key)] })
	}
	for i := range b.Records {
		s.setLocked(b.Records[i].Key, &b.Records[i])
	}
}

func (s *Set) setLocked(key string, rec *record.Record) {
	s.setUnfinishedLocked(key, rec)
	session := rec.Holder()
	if session == "" {
		delete(s.holders, key)
		return
	}
	if len(s.holders) == 0 && len(s.first) == 0 {
		s.first <- struct{}{} // it has room, since senders hold mu
	}
	s.holders[key] = strings.ToLower(session)
}

// Load adds what st has from earlier runs, while batches go on. A damaged record is left
// out until it is repaired.
func (s *Set) Load(ctx context.Context, st store.Store) {
	if formats, ok := st.(store.Upgradable); ok && !formats.Upgraded() {
		return
	}
	for slot := 0; slot < hashring.Slots && ctx.Err() == nil; slot++ {
		if st.Plain(slot) {
			continue
		}
		var marked []string
		if err := st.Heads(slot, "", func(key string, h store.Head) bool {
			if h.Marked && !(h.Deleted && record.IsDecisionKey(key)) { // other tombstones may be pending
				marked = append(marked, key)
			}
			return true
		}); err != nil { // the store is closed
			return
		}
		for _, key := range marked {
			s.mu.Lock() // during the read, so that it can't overwrite what a later batch has set
			if rec, _, err := st.Get(key); err == nil {
				s.setLocked(key, &rec)
			}
			s.mu.Unlock()
		}
	}
}
