package replica

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// maxDeletions bounds the recursive deletes that a node remembers.
const maxDeletions = 4096

// deletions has the recursive deletes that gateways have announced, so that lists and transactions can wait for their
// end. A deletion is remembered for a lease beyond its end: a list that began before that end may have read other nodes too
// early.
//
// The zero value has none, and is safe for concurrent use.
type deletions struct {
	count atomic.Int32 // len(byID); while it is zero, lists and reads skip the mutex

	mu        sync.Mutex
	byID      map[uint64]deletion
	running   map[uint64]deletion // those of byID whose gateways haven't ended them
	nextSweep time.Time           // when covers next forgets old ones
}

type deletion struct {
	prefix string
	ends   time.Time
}

// announce begins a deletion or renews its lease. It returns false if too many are running.
func (ds *deletions) announce(id uint64, prefix string) bool {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if len(ds.byID) >= maxDeletions {
		ds.forgetLocked(time.Now())
	}
	if _, isKnown := ds.byID[id]; !isKnown && len(ds.byID) >= maxDeletions {
		return false
	}
	if ds.byID == nil {
		ds.byID, ds.running = map[uint64]deletion{}, map[uint64]deletion{}
	}
	d := deletion{prefix, time.Now().Add(wire.DeletionLease)}
	ds.byID[id], ds.running[id] = d, d
	ds.count.Store(int32(len(ds.byID)))
	return true
}

// end ends a deletion. It ignores an unknown id.
func (ds *deletions) end(id uint64) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if d, isKnown := ds.byID[id]; isKnown {
		ds.byID[id] = deletion{d.prefix, time.Now()}
		delete(ds.running, id)
	}
}

func (ds *deletions) forgetLocked(endedBefore time.Time) {
	hasEnded := func(_ uint64, d deletion) bool { return d.ends.Before(endedBefore) }
	maps.DeleteFunc(ds.byID, hasEnded)
	maps.DeleteFunc(ds.running, hasEnded)
	ds.count.Store(int32(len(ds.byID)))
}

// age returns wire.Ages.Deletion for a list.
func (ds *deletions) age(prefix, separator string) time.Duration {
	if ds.count.Load() == 0 {
		return wire.NoDeletion
	}
	ds.mu.Lock()
	defer ds.mu.Unlock()
	now, age := time.Now(), wire.NoDeletion
	ds.forgetLocked(now.Add(-wire.DeletionLease))
	for _, d := range ds.byID {
		if d.affects(prefix, separator) {
			age = min(age, max(now.Sub(d.ends), 0))
		}
	}
	return age
}

// covers returns wire.Response.Deleting for a key. Call it after the record was read, or the promise was stored.
func (ds *deletions) covers(key string) bool {
	if ds.count.Load() == 0 || record.Reserved(key) {
		return false
	}
	ds.mu.Lock()
	defer ds.mu.Unlock()
	now := time.Now()
	if now.After(ds.nextSweep) { // the ended ones stay for lists, and there may be thousands
		ds.forgetLocked(now.Add(-wire.DeletionLease))
		ds.nextSweep = now.Add(wire.DeletionLease)
	}
	for _, d := range ds.running {
		if strings.HasPrefix(key, d.prefix) && d.ends.After(now) {
			return true
		}
	}
	return false
}

// recent returns a function that reports whether a deletion may lately have affected the keys with a prefix. The function
// runs under the lock of the change feeds, so beyond a few deletions it just says yes.
func (ds *deletions) recent() func(prefix string) bool {
	const few = 16
	ds.mu.Lock()
	defer ds.mu.Unlock()
	ds.forgetLocked(time.Now().Add(-wire.DeletionLease))
	all := slices.Collect(maps.Values(ds.byID))
	return func(prefix string) bool {
		return len(all) > few || slices.ContainsFunc(all, func(d deletion) bool { return d.affects(prefix, "") })
	}
}

// affects reports whether a list could show a part of the deletion. It can't if all deleted keys have one name in it.
func (d deletion) affects(prefix, separator string) bool {
	if !strings.HasPrefix(d.prefix, prefix) {
		return strings.HasPrefix(prefix, d.prefix)
	}
	_, haveOneName := wire.Subfolder(d.prefix, prefix, separator)
	return !haveOneName
}
