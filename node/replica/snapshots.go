package replica

import (
	"maps"
	"slices"
	"sync"
	"time"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/store"
)

// This file keeps the snapshots of lists, and bounds their number and idle time. The store bounds their memory.

const (
	maxSnapshots = 1024
	// evictIdleAfter is the idle time from which a snapshot gives way to a new one, if the node has maxSnapshots. Gateways
	// renew the snapshots of a running list more often.
	evictIdleAfter = 3 * wire.SnapshotRenewal
)

// A listSnapshot is the snapshot of one pass of a list. It is immutable.
type listSnapshot struct {
	store.Snapshot
	pass    uint64
	deleted []listedDeletion // the recursive deletes that stood when it was taken
}

// snapshotTable has an entry for each list that may have a snapshot. It is safe for concurrent use.
type snapshotTable struct {
	full *limits.Limit

	mu     sync.Mutex // guards byList, and each entry
	byList map[uint64]*snapshotEntry
}

type snapshotEntry struct {
	pass    uint64        // the latest pass that has asked for a snapshot
	current *listSnapshot // nil until that pass has its snapshot
	used    time.Time
	expiry  *time.Timer
}

// reserve ends the snapshot of an earlier pass, and makes room for that of this one. It has to be called in the order in
// which requests arrive, so that a later close finds the entry.
func (t *snapshotTable) reserve(o *wire.SnapshotOptions) (hasRoom bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.byList[o.List]; old != nil && old.pass >= o.Pass {
		return true // put will refuse it
	}
	t.closeLocked(o.List)
	if len(t.byList) >= maxSnapshots && !t.evictLocked() {
		t.full.Reached()
		return false
	}
	if t.byList == nil {
		t.byList = map[uint64]*snapshotEntry{}
	}
	list, e := o.List, &snapshotEntry{pass: o.Pass, used: time.Now()}
	e.expiry = time.AfterFunc(wire.SnapshotIdleTime, func() { t.close(list) })
	t.byList[list] = e
	return true
}

// evictLocked closes the snapshot that has been idle longest, and reports whether one was idle long enough.
func (t *snapshotTable) evictLocked() bool {
	list := slices.MinFunc(slices.Collect(maps.Keys(t.byList)), func(a, b uint64) int {
		return t.byList[a].used.Compare(t.byList[b].used)
	})
	if time.Since(t.byList[list].used) < evictIdleAfter {
		return false
	}
	t.closeLocked(list)
	return true
}

// put keeps a snapshot, unless its list has been closed or has gone on to another pass.
func (t *snapshotTable) put(list uint64, s *listSnapshot) (isKept bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.byList[list]
	if e == nil || e.pass != s.pass || e.current != nil {
		return false
	}
	e.current = s
	return true
}

// find returns the snapshot of a request, or nil. It restarts the idle time.
func (t *snapshotTable) find(o *wire.SnapshotOptions) *listSnapshot {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.byList[o.List]
	if e == nil || e.pass != o.Pass {
		return nil
	}
	e.used = time.Now()
	e.expiry.Reset(wire.SnapshotIdleTime)
	return e.current
}

func (t *snapshotTable) close(list uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closeLocked(list)
}

func (t *snapshotTable) closeAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for list := range t.byList {
		t.closeLocked(list)
	}
}

func (t *snapshotTable) closeLocked(list uint64) {
	e := t.byList[list]
	if e == nil {
		return
	}
	delete(t.byList, list)
	e.expiry.Stop()
	if e.current != nil {
		e.current.Close()
	}
}
