// Package valuecache keeps the large values that a gateway has read lately, so that nodes needn't read and send them
// again. It never answers a read: the coordinator still asks a quorum for the key's version, and takes a value from here
// only if that is the version.
//
//	GET k ──► Get: k at 5 ──► read k, "I have 5" ──► replicas: "5", without the value ──► Note: 5 is still current
//
// So nothing has to invalidate an entry. An entry that no read has confirmed for maxIdle is dropped, which bounds how long
// a deleted or erased value stays. The cache lies below authorization, and knows nothing of clients.
package valuecache

import (
	"container/list"
	"context"
	"strings"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

const (
	// MinValue is the length from which on a value is worth caching.
	MinValue = 2 << 10

	maxIdle       = 10 * time.Second
	sweepInterval = 5 * time.Second
	entryBytes    = 400 // the memory of an entry besides its key, type and value
	largestShare  = 8   // one value may take this part of the cache
)

// A Cache holds the most recently used values that fit its size. It is safe for concurrent use. A nil Cache is always
// empty.
type Cache struct {
	minValue int

	mu         sync.Mutex // guards the rest
	size, used int64
	byKey      map[string]*list.Element
	recent     list.List // has each *entry, the most recently confirmed first
	// readOnce has hashes of the versions that were read lately. Only the second read of a version caches it, so that a
	// backup or a long list neither fills the cache nor evicts the values that clients poll.
	readOnce [4096]uint64
}

type entry struct {
	record    record.Record // never changes
	confirmed time.Time
}

func (e *entry) bytes() int64 {
	return int64(entryBytes + len(e.record.Key) + len(e.record.Type) + len(e.record.Value))
}

// New returns a Cache for values of at least minValue bytes. It takes none until Run has given it a size.
func New(minValue int) *Cache {
	return &Cache{minValue: minValue, byKey: map[string]*list.Element{}}
}

// Run drops idle entries until ctx is done, and keeps the cache within the bytes that size returns at the time.
func (c *Cache) Run(ctx context.Context, size func() int64) {
	poll.Every(ctx, sweepInterval, nil, func(context.Context) {
		bytes := size()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.size = bytes
		c.evictLocked(time.Now())
	})
}

// Used returns the bytes that the entries take.
func (c *Cache) Used() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.used
}

// Get returns a record that key has had, or nil. The caller must not change it. Only its version, its value and the
// value's attributes count: a lock or an Origin may have changed under the same version.
func (c *Cache) Get(key string) *record.Record {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.byKey[key]; e != nil {
		return &e.Value.(*entry).record
	}
	return nil
}

// Note takes in the whole record that a quorum has just returned for key. cached is what Get has returned before that read.
func (c *Cache) Note(key string, cached, current *record.Record) {
	if c == nil || (cached == nil && len(current.Value) < c.minValue) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if e := c.byKey[key]; e != nil {
		if old := e.Value.(*entry); old.record.Version == current.Version {
			old.confirmed = now
			c.recent.MoveToFront(e)
			return
		}
		c.removeLocked(e)
	}
	isCacheable := len(current.Value) >= c.minValue && int64(len(current.Value)) <= c.size/largestShare
	if !isCacheable || !c.wasReadLocked(key, current.Version) {
		return
	}
	e := &entry{record: *current, confirmed: now}
	e.record.Key = strings.Clone(key) // key may be a part of a request
	c.byKey[e.record.Key] = c.recent.PushFront(e)
	c.used += e.bytes()
	c.evictLocked(now)
}

// NoteChange counts the result of a conditional write as the first read of its version. The writer is likely to read the
// key and change it again, and the prepare of that change then finds the value cached.
func (c *Cache) NoteChange(key string, after *record.Record) {
	if c == nil || len(after.Value) < c.minValue {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wasReadLocked(key, after.Version)
}

// wasReadLocked notes a read of a version, and reports whether an earlier one is known.
func (c *Cache) wasReadLocked(key string, v record.Version) bool {
	keyHash := xxhash.Sum64String(key)
	cell, hash := &c.readOnce[keyHash%uint64(len(c.readOnce))], keyHash^v.HLC
	wasRead := *cell == hash
	*cell = hash
	return wasRead
}

// evictLocked drops the entries that are idle or don't fit.
func (c *Cache) evictLocked(now time.Time) {
	for e := c.recent.Back(); e != nil; e = c.recent.Back() {
		if c.used <= c.size && now.Sub(e.Value.(*entry).confirmed) < maxIdle {
			return
		}
		c.removeLocked(e)
	}
}

func (c *Cache) removeLocked(e *list.Element) {
	old := c.recent.Remove(e).(*entry)
	delete(c.byKey, old.record.Key)
	c.used -= old.bytes()
}
