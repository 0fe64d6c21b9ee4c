// Package hotkeys has what a coordinator remembers of contended keys: a lane for each key with a ballot
// under way, the keys on which ballots were lately in vain, and the duels of other coordinators.
// coordinator/hotkey.go has the rules.
package hotkeys

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"ringkv/gateway/record"
)

// A Lane is a key that has a ballot under way.
type Lane struct {
	users int // reference count, guarded by Lanes.mu

	// Both are locks that are granted in order, and held by putting an element in.
	Turn chan struct{} // held through all tries of one operation's ballot
	Gate chan struct{} // held from a prepare to the end of its accept, or while a write is sent

	Last atomic.Pointer[Outcome] // result of the latest ballot; never nil
}

// An Outcome is what a ballot has committed. It is never changed.
type Outcome struct {
	Record   record.Record
	Began    time.Time     // a time no later than the ballot's prepare
	Replaced chan struct{} // closed once there is a later outcome
}

// Lanes are those of all keys. The zero Lanes is empty. It is safe for concurrent use.
type Lanes struct {
	count atomic.Int32 // len(byKey); while it is zero, plain writes skip the lock
	mu    sync.Mutex   // guards byKey
	byKey map[string]*Lane
}

// Losses remembers the keys on which ballots were in vain, as far as they fit: each has one place,
// which another may take. The zero Losses is empty. It is safe for concurrent use.
type Losses [256]atomic.Pointer[loss]

type loss struct {
	key  string
	lost time.Time // when a condition last failed, or another write was in the way
	won  bool      // a write has succeeded since
}

const hotTime = time.Second

func (h *Losses) place(key string) *atomic.Pointer[loss] {
	return &h[uint8(xxhash.Sum64String(key))]
}

// Has reports whether a ballot on key has lately been in vain.
func (h *Losses) Has(key string) bool {
	k := h.place(key).Load()
	return k != nil && k.key == key && time.Since(k.lost) < hotTime
}

// Lose notes that a ballot on key was in vain.
func (h *Losses) Lose(key string) { h.place(key).Store(&loss{key: key, lost: time.Now()}) }

// Win forgets a key at its second success in a row, so that a steady winner is spared the read.
func (h *Losses) Win(key string) {
	if k := h.place(key).Load(); k != nil && k.key == key && k.won {
		h.place(key).Store(nil)
	} else if k != nil && k.key == key {
		h.place(key).Store(&loss{key, k.lost, true})
	}
}

// Has reports whether key has a lane.
func (ls *Lanes) Has(key string) bool {
	if ls.count.Load() == 0 {
		return false
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.byKey[key] != nil
}

// Join returns the lane of key, which exists until all that have joined it have left.
func (ls *Lanes) Join(key string) *Lane {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.byKey[key]
	if l == nil {
		if ls.byKey == nil {
			ls.byKey = map[string]*Lane{}
		}
		l = &Lane{Turn: make(chan struct{}, 1), Gate: make(chan struct{}, 1)}
		l.Last.Store(&Outcome{Replaced: make(chan struct{})})
		ls.byKey[key] = l
		ls.count.Add(1)
	}
	l.users++
	return l
}

// Leave undoes Join.
func (ls *Lanes) Leave(key string, l *Lane) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if l.users--; l.users == 0 {
		delete(ls.byKey, key)
		ls.count.Add(-1)
	}
}

// Len returns how many keys have a lane.
func (ls *Lanes) Len() int { return int(ls.count.Load()) }

// Publish tells those who wait that the key has held rec at some moment since began.
func (l *Lane) Publish(rec record.Record, began time.Time) {
	close(l.Last.Swap(&Outcome{Record: rec, Began: began, Replaced: make(chan struct{})}).Replaced)
}
