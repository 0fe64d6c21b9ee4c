// Package deletions has what a node knows of recursive deletes. It does no I/O: package replica stores the deletions, writes
// their tombstones, and looks up their decisions.
//
//	announced ──► committed ──► swept, and ended by its gateway ──► retired
//	    └───────► aborted ────────────────────────────────────────► retired
//
// A deletion *stands* while it is announced or committed. After that, only requests for single keys heed it, until a floor for
// all keys takes its place.
package deletions

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

const (
	// maxStanding bounds the deletions that gateways may have announced at a time.
	maxStanding = 256
	// maxEnded is the number of ended deletions beyond which they are retired early.
	maxEnded = 4096
)

// An Entry is one deletion. It is safe for concurrent use.
type Entry struct {
	// Slot is the slot in whose state the deletion is stored.
	Slot int
	// Decided is closed once requests may go on.
	Decided chan struct{}
	// Ended is closed by End.
	Ended chan struct{}
	// Awaited has room for one wake-up, which says that a request waits for Decided.
	Awaited chan struct{}
	// WaitingWrites counts the writes that wait for Decided, or have yet to go on after it.
	WaitingWrites atomic.Int32

	deletion atomic.Pointer[record.Deletion]

	mu       sync.Mutex // guards the rest
	progress Progress
	changed  changedKeys
	// ended is when the deletion was found to be aborted or finished, or zero.
	ended time.Time
}

// Progress is what a node has done about one deletion since it has started.
type Progress struct {
	// Surveyed, unless zero, is at or above all ballots that the deletion's keys had when it was announced.
	Surveyed record.Version
	Sweep    wire.Sweep
	// SweptUpTo is a key up to which all tombstones are written.
	SweptUpTo     string
	Written, Keys int64
}

// Deletion returns the deletion as it is known by now.
func (e *Entry) Deletion() *record.Deletion { return e.deletion.Load() }

// IsCommitted reports whether the deletion is known to have committed.
func (e *Entry) IsCommitted() bool { return !e.Deletion().Version.IsZero() }

// IsDecided reports whether Decided is closed.
func (e *Entry) IsDecided() bool {
	select {
	case <-e.Decided:
		return true
	default:
		return false
	}
}

// Release closes Decided. It may be called again.
func (e *Entry) Release() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.IsDecided() {
		close(e.Decided)
	}
}

// Progress returns the present progress.
func (e *Entry) Progress() Progress {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.progress
}

// Note changes the progress.
func (e *Entry) Note(change func(*Progress)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	change(&e.progress)
}

// End notes that the deletion has aborted, or is finished.
func (e *Entry) End() {
	e.mu.Lock()
	if e.ended.IsZero() {
		e.ended = time.Now()
		close(e.Ended)
	}
	e.mu.Unlock()
	if !e.IsCommitted() {
		e.Release()
	}
}

// Stands reports whether the deletion may yet commit, or some of its keys may lack their tombstones, here or on a quorum.
func (e *Entry) Stands() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.ended.IsZero() || (e.IsCommitted() && e.progress.Sweep != wire.Swept)
}

func (e *Entry) endedAt() time.Time {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.ended
}

// A Table has the deletions of a node. The zero Table is empty, and is safe for concurrent use.
type Table struct {
	count atomic.Int32 // len(byID); while it is zero, requests skip the mutex

	mu       sync.RWMutex // guards the rest
	byID     map[record.Version]*Entry
	byPrefix map[string][]*Entry
	lengths  map[int]int // how many prefixes there are of each length
	// standing has all entries that stand, and those that have stood until their NoteEnd.
	standing []*Entry
}

// IsEmpty reports whether the table has no deletion.
func (t *Table) IsEmpty() bool { return t.count.Load() == 0 }

// HasRoom reports whether a gateway may announce another deletion.
func (t *Table) HasRoom() bool {
	return len(t.Standing("")) < maxStanding && t.count.Load() < 2*maxEnded
}

// Find returns the entry of an ID, or nil.
func (t *Table) Find(id record.Version) *Entry {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byID[id]
}

// Put adds a deletion, or notes its commit. Requests wait for a new entry until its Release.
func (t *Table) Put(d *record.Deletion, slot int) *Entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.byID[d.ID]
	if e == nil {
		e = &Entry{Slot: slot, Decided: make(chan struct{}), Ended: make(chan struct{}), Awaited: make(chan struct{}, 1)}
		e.deletion.Store(d)
		e.changed.keys = map[string]struct{}{}
		t.addLocked(e)
	} else if !e.IsCommitted() {
		e.deletion.Store(d)
	}
	if !slices.Contains(t.standing, e) {
		t.standing = append(t.standing, e)
	}
	return e
}

// JustEnded returns the entries that stand no more, and have had no NoteEnd.
func (t *Table) JustEnded() []*Entry {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.DeleteFunc(slices.Clone(t.standing), (*Entry).Stands)
}

// NoteEnd takes an entry out of JustEnded.
func (t *Table) NoteEnd(e *Entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !e.Stands() {
		e.forgetChanges()
		t.standing = slices.DeleteFunc(t.standing, func(other *Entry) bool { return other == e })
	}
}

func (t *Table) addLocked(e *Entry) {
	if t.byID == nil {
		t.byID, t.byPrefix, t.lengths = map[record.Version]*Entry{}, map[string][]*Entry{}, map[int]int{}
	}
	d := e.Deletion()
	t.byID[d.ID] = e
	t.byPrefix[d.Prefix] = append(t.byPrefix[d.Prefix], e)
	t.lengths[len(d.Prefix)]++
	t.count.Add(1)
}

// Remove forgets an entry.
func (t *Table) Remove(e *Entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	d, isSame := e.Deletion(), func(other *Entry) bool { return other == e }
	if t.byID[d.ID] != e {
		return
	}
	delete(t.byID, d.ID)
	t.standing = slices.DeleteFunc(t.standing, isSame)
	t.byPrefix[d.Prefix] = slices.DeleteFunc(t.byPrefix[d.Prefix], isSame)
	if len(t.byPrefix[d.Prefix]) == 0 {
		delete(t.byPrefix, d.Prefix)
	}
	t.lengths[len(d.Prefix)]--
	if t.lengths[len(d.Prefix)] == 0 {
		delete(t.lengths, len(d.Prefix))
	}
	t.count.Add(-1)
}

// Standing returns the standing deletions that overlap a prefix.
func (t *Table) Standing(prefix string) (found []*Entry) {
	if t.IsEmpty() {
		return nil
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, e := range t.standing {
		if e.Deletion().Overlaps(prefix) && e.Stands() {
			found = append(found, e)
		}
	}
	return found
}

// An Effect is what all deletions do to one record.
type Effect struct {
	// Undecided, unless nil, is a deletion of the key for whose verdict a request has to wait.
	Undecided *Entry
	// Earliest is the committed deletion that has replaced the record, or nil if the record is newer than all.
	Earliest *record.Deletion
	// Latest is the committed deletion of the key with the highest version, or nil.
	Latest *record.Deletion
}

// On returns the effect on the record that a key has at a version.
func (t *Table) On(key string, held record.Version) (effect Effect) {
	if t.IsEmpty() {
		return effect
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	for length := range t.lengths {
		if length > len(key) {
			continue
		}
		for _, e := range t.byPrefix[key[:length]] {
			effect.add(e, key, held)
		}
	}
	return effect
}

func (effect *Effect) add(e *Entry, key string, held record.Version) {
	isDecided := e.IsDecided() // first, since a commit comes before its Release
	d := e.Deletion()
	if !isDecided && d.Covers(key) {
		effect.Undecided = e
	}
	if !d.Version.IsZero() {
		effect.AddCommitted(d, key, held)
	}
}

// AddCommitted adds the effect of one more deletion.
func (effect *Effect) AddCommitted(d *record.Deletion, key string, held record.Version) {
	if !d.Covers(key) {
		return
	}
	if effect.Latest == nil || d.Version.After(effect.Latest.Version) {
		effect.Latest = d
	}
	if d.Version.After(held) && (effect.Earliest == nil || effect.Earliest.Version.After(d.Version)) {
		effect.Earliest = d
	}
}

// Newest returns the highest version of the deletions that overlap a prefix.
func (t *Table) Newest(prefix string) (newest record.Version) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, e := range t.byID {
		if d := e.Deletion(); d.Overlaps(prefix) {
			newest = record.Later(newest, d.Version)
		}
	}
	return newest
}

// IsCrowded reports whether Retirable would return deletions ahead of their time.
func (t *Table) IsCrowded() bool { return t.count.Load() > maxEnded }

// Retirable returns the deletions that have ended at least age ago, and whose versions are as old at the time now. If the table
// is crowded, a second is enough.
func (t *Table) Retirable(age time.Duration, now time.Time) []*Entry {
	if t.IsCrowded() {
		age = time.Second
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	entries := slices.DeleteFunc(slices.Collect(maps.Values(t.byID)), func(e *Entry) bool {
		return e.Stands() || time.Since(e.endedAt()) < age || now.Sub(e.Deletion().Version.Time()) < age
	})
	slices.SortFunc(entries, func(a, b *Entry) int { return a.Deletion().ID.Compare(b.Deletion().ID) })
	return entries
}
