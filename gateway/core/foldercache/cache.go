// Package foldercache caches the lists that clients watch or repeat. A folder is kept up to date from the
// nodes' change feeds and is held in encoded form, so a change costs the same in a folder of any
// size, and all clients are sent the same bytes.
//
//	client ──┐                 ┌─► snapshot: [chunk] [chunk] [chunk]    immutable
//	client ──┼─► Folder.Read ──┤                │      ╳        │
//	topic  ──┘   one at a time └─► next one: [chunk] [chunk'] [chunk]   shares what didn't change
//
// The cache never answers from memory alone: each Read asks a quorum of the nodes what has changed.
// It doesn't notice changes by itself either. Package watch does, and then calls Refresh.
//
// Start reading at Folder.Read in folder.go. Streams of changes use a Follower, and Snapshot.Since.
package foldercache

import (
	"container/list"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/sync/semaphore"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/limits/clients"
	"ringkv/hashring/protocol/record"
)

// A Store reads keys. *coordinator.Coordinator is one, and documents the methods.
type Store interface {
	kv.Follower
	kv.Lister
	FirstKey(ctx context.Context, subfolder, after string, since *coordinator.Cursor,
		opt coordinator.ReadOptions) (coordinator.Entry, *coordinator.Cursor, error)
}

// A Spec names a list. Clients that ask for the same Spec share one Folder.
type Spec struct {
	Prefix string
	// Separator, unless empty, leaves only the first key of each subfolder: see wire.Subfolder.
	Separator string
	// Format says how keys are encoded. Without one, a folder has only names and versions.
	Format *Format
}

// A Format encodes the keys of a list.
type Format struct {
	// Values says that Append needs each key's record. Otherwise it gets nil.
	Values bool
	// Stream says that the folder is for Followers. Records then have their Type, and snapshots have a Digest.
	Stream bool
	// Append appends one key to b. name is the key, or its subfolder if there is a separator.
	Append func(b []byte, name string, rec *record.Record) []byte
}

const (
	// keepIdle is how long a folder stays cached after its last use, and how soon a list has to be
	// repeated to get cached.
	keepIdle = time.Minute
	// maxListed bounds the lists that are remembered in case they are repeated.
	maxListed = 4096
	// folderBytes is what a Folder takes besides its name and its keys.
	folderBytes = 1024
)

// A Cache holds folders within a bound of memory. It is safe for concurrent use.
type Cache struct {
	// Now dates the reads. New sets it to time.Now; change it before the first use.
	Now func() time.Time

	store    Store
	maxBytes int64
	used     atomic.Int64  // bytes in use, including old snapshots that are still being sent
	lastID   atomic.Uint64 // the id of the latest Snapshot
	full     *limits.Limit
	reading  *semaphore.Weighted // bounds the concurrent reads of single values

	scans, updates prometheus.Counter

	mu      sync.Mutex // guards what follows, and the folders' fields that say so
	folders map[Spec]*Folder
	idle    list.List          // LRU list of the *Folder that nobody has open, longest idle first
	listed  map[Spec]time.Time // lists that were asked for once, and when

	followers list.List // all *Follower; first the one that has not advanced for longest

	heldMu sync.Mutex                // guards held; it may be taken under mu
	held   map[*clients.Client]int64 // the part of used that each client is charged with: see share.go
}

// New returns an empty Cache, which must be closed. reg and set may be nil.
func New(store Store, maxBytes int64, reg prometheus.Registerer, set *limits.Set) *Cache {
	c := &Cache{Now: time.Now, store: store, maxBytes: maxBytes, folders: map[Spec]*Folder{},
		listed: map[Spec]time.Time{}, held: map[*clients.Client]int64{}, reading: semaphore.NewWeighted(maxAllReads)}
	c.full = set.Declare("folder_cache", int(maxBytes), "bytes of cached folders",
		"raise -folder-cache on gateways, or watch smaller folders: one may take half of it")
	metrics := promauto.With(reg)
	metrics.NewGaugeFunc(prometheus.GaugeOpts{Name: "ringkv_folder_cache_bytes",
		Help: "Size of the cache of folders that clients watch or list repeatedly."},
		func() float64 { return float64(c.used.Load()) })
	reads := metrics.NewCounterVec(prometheus.CounterOpts{Name: "ringkv_folder_reads_total",
		Help: "Refreshes of cached folders, by kind: changes (incremental) or full."},
		[]string{"kind"})
	c.scans, c.updates = reads.WithLabelValues("full"), reads.WithLabelValues("changes")
	return c
}

// Close drops the folders that nobody has open.
func (c *Cache) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.evictLocked() {
	}
}

// Open returns the folder of spec, which stays cached until the caller closes it.
func (c *Cache) Open(spec Spec) *Folder {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.openLocked(spec)
}

// OpenRepeated is Open for a list that doesn't wait for changes. It returns nil the first time,
// since most lists aren't repeated, and while the folder is known not to fit.
func (c *Cache) OpenRepeated(spec Spec) *Folder {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.folders[spec]
	if f != nil && f.oversized() {
		return nil
	}
	if f == nil && time.Since(c.listed[spec]) > keepIdle {
		if len(c.listed) >= maxListed {
			clear(c.listed)
		}
		c.listed[spec] = time.Now()
		return nil
	}
	delete(c.listed, spec)
	return c.openLocked(spec)
}

func (c *Cache) openLocked(spec Spec) *Folder {
	f := c.folders[spec]
	if f == nil {
		for c.used.Load()+spec.bytes() > c.maxBytes && c.evictLocked() {
		}
		c.used.Add(spec.bytes()) // even above the bound: the number of clients limits these
		f = newFolder(c, spec)
		c.folders[spec] = f
	}
	if f.users++; f.idle != nil {
		c.idle.Remove(f.idle)
		f.idle = nil
		f.expiry.Stop()
	}
	return f
}

func (s Spec) bytes() int64 { return int64(folderBytes + len(s.Prefix) + len(s.Separator)) }

// Close ends the caller's use of the folder. Snapshots stay valid until they are released.
func (f *Folder) Close() {
	c := f.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if f.users--; f.users > 0 {
		return
	}
	idle := c.idle.PushBack(f)
	f.idle, f.expiry = idle, time.AfterFunc(keepIdle, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if f.idle == idle {
			c.dropLocked(f)
		}
	})
}

// evictLocked drops the folder that has been idle longest. It reports whether there was one.
func (c *Cache) evictLocked() bool {
	oldest := c.idle.Front()
	if oldest != nil {
		c.dropLocked(oldest.Value.(*Folder))
	}
	return oldest != nil
}

func (c *Cache) dropLocked(f *Folder) {
	c.idle.Remove(f.idle)
	f.idle = nil
	f.expiry.Stop()
	delete(c.folders, f.spec)
	c.used.Add(-f.spec.bytes())
	f.last.Release() // nobody else can reach f any more
}

// reserve takes n bytes for a client, which may be nil, if need be from idle folders. It reports whether there was
// room.
func (c *Cache) reserve(n int64, client *clients.Client) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for !c.fitsLocked(n, client) {
		if !c.evictLocked() {
			return false
		}
	}
	c.charge(n, client)
	return true
}
