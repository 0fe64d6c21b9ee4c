package keydir

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync/atomic"

	"github.com/tidwall/btree"

	"ringkv/hashring"
	"ringkv/node/store"
)

// A Snapshot shows the keys with a prefix as they were at one moment. It copies nothing when it is opened. The first later
// change of each key leaves it what the index had before, and a list lays these kept entries over the present ones:
//
//	index      a:7   b:9   c:8         e:3
//	kept             b:4   c:none  d:2        b was overwritten, c created, and d dropped
//	snapshot   a:7   b:4           d:2 e:3
//
// Kept entries have their own keys, so Prune needn't know of them. This file keeps them, and snapshotlist.go lists.
type Snapshot struct {
	x       *Index
	prefix  string
	digests frozenDigests
	ended   atomic.Pointer[error]

	// keyOrder.mu guards the rest, which is nil or 0 until a key changes.
	kept      *keptTree
	unsettled *keptTree       // those of kept that exist and aren't settled
	segments  map[uint32]bool // ids of the segments that kept points to
	bytes     int64           // the memory of kept
}

// A keptTree has entries by key. They never change, so snapshots share them. One without a Place stands for no record.
type keptTree = btree.BTreeG[*store.Listed]

func newKeptTree() *keptTree {
	return btree.NewBTreeGOptions(func(a, b *store.Listed) bool { return a.Key < b.Key }, btree.Options{NoLocks: true})
}

func exists(k *store.Listed) bool { return k.Place.Size > 0 }

// snapshots are the open snapshots of an Index. keyOrder.mu guards them.
type snapshots struct {
	open  []*Snapshot  // sorted by prefix
	bytes int64        // the sum of Snapshot.bytes
	probe store.Listed // see probeFor
}

// probeFor returns what a keptTree is searched with. It is valid until the next call.
func (all *snapshots) probeFor(key string) *store.Listed {
	all.probe.Key = key
	return &all.probe
}

// upTo returns how many of some sorted snapshots have a prefix up to key.
func upTo(sorted []*Snapshot, key string) int {
	return sort.Search(len(sorted), func(i int) bool { return sorted[i].prefix > key })
}

const (
	// maxSnapshotMemory bounds the kept entries of all snapshots. It suffices for two million names of 100 bytes.
	maxSnapshotMemory = 512 << 20
	// snapshotShare is the part of Index.Memory that snapshots may take besides what the keys leave free.
	snapshotShare = 16
)

// keptMemory estimates what a kept entry takes, with its place in the trees.
func keptMemory(key string) int64 { return int64(136 + len(key)*9/8) }

func (x *Index) snapshotMemoryLimit() int64 {
	used, size := x.Memory.Usage()
	if size == 0 {
		return maxSnapshotMemory
	}
	return min(maxSnapshotMemory, size/snapshotShare+max(0, size-used))
}

var errEndedForMemory = fmt.Errorf("%w, since more of its keys have changed than the node has memory for",
	store.ErrSnapshotEnded)

// Snapshot opens a snapshot, which must be closed. BuildOrder must have finished.
func (x *Index) Snapshot(prefix string) *Snapshot {
	s := &Snapshot{x: x, prefix: strings.Clone(prefix)}
	x.order.mu.Lock()
	defer x.order.mu.Unlock()
	s.digests = x.digests.freeze()
	x.snapshots.open = slices.Insert(x.snapshots.open, upTo(x.snapshots.open, prefix), s)
	return s
}

// Digest implements store.Snapshot.
func (s *Snapshot) Digest(slot int) uint64 { return s.digests.of(slot) }

// Err returns why the snapshot has ended, or nil.
func (s *Snapshot) Err() error {
	if err := s.ended.Load(); err != nil {
		return *err
	}
	return nil
}

// Close ends the snapshot, unless it has ended.
func (s *Snapshot) Close() {
	s.x.order.mu.Lock()
	defer s.x.order.mu.Unlock()
	s.endLocked(store.ErrSnapshotEnded)
}

func (s *Snapshot) endLocked(cause error) {
	if !s.ended.CompareAndSwap(nil, &cause) {
		return
	}
	all := &s.x.snapshots
	i := slices.Index(all.open, s)
	all.open = slices.Delete(all.open, i, i+1)
	all.bytes -= s.bytes
	s.kept, s.unsettled, s.segments, s.bytes = nil, nil, nil, 0
}

// Find returns the snapshot's record of a key, with the place where it lies now.
func (s *Snapshot) Find(key string) (store.Listed, error) {
	s.x.order.mu.Lock()
	defer s.x.order.mu.Unlock()
	if err := s.Err(); err != nil {
		return store.Listed{}, err
	}
	k := s.keptLocked(key)
	if k == nil {
		k = new(s.x.table(hashring.SlotOf(key)).presentLocked(key))
	}
	if !exists(k) || !strings.HasPrefix(key, s.prefix) {
		return store.Listed{}, fmt.Errorf("read %q: the snapshot of %q doesn't have that key", key, s.prefix)
	}
	return *k, nil
}

// keptLocked returns the kept entry of key, or nil if the key hasn't changed.
func (s *Snapshot) keptLocked(key string) *store.Listed {
	if s.kept == nil {
		return nil
	}
	k, _ := s.kept.Get(s.x.snapshots.probeFor(key))
	return k
}

// preserveLocked has to be called before any change of what a list says of key, except for the place of its line. For a key
// outside of all snapshots, it costs a few binary searches.
func (x *Index) preserveLocked(t *table, key string) {
	var before *store.Listed
	for rest, stem := x.snapshots.open, key; len(rest) > 0; {
		rest = rest[:upTo(rest, stem)]
		for ; len(rest) > 0 && strings.HasPrefix(stem, rest[len(rest)-1].prefix); rest = rest[:len(rest)-1] {
			s := rest[len(rest)-1]
			if s.keptLocked(key) != nil {
				continue
			}
			if before == nil {
				before = new(t.presentLocked(key))
				before.Key = strings.Clone(key)
			}
			s.keepLocked(before)
		}
		if len(rest) > 0 { // a prefix of stem that sorts before this one is a prefix of both
			stem = commonPrefix(stem, rest[len(rest)-1].prefix)
		}
	}
	for before != nil && x.snapshots.bytes > x.snapshotMemoryLimit() {
		largest := slices.MaxFunc(x.snapshots.open, func(a, b *Snapshot) int { return cmp.Compare(a.bytes, b.bytes) })
		largest.endLocked(errEndedForMemory)
	}
}

func commonPrefix(a, b string) string {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return a[:n]
}

func (s *Snapshot) keepLocked(k *store.Listed) {
	if s.kept == nil {
		s.kept, s.unsettled, s.segments = newKeptTree(), newKeptTree(), map[uint32]bool{}
	}
	s.kept.Set(k)
	if exists(k) {
		s.segments[k.Place.Segment] = true
	}
	if exists(k) && !k.IsSettled {
		s.unsettled.Set(k)
	}
	s.bytes += keptMemory(k.Key)
	s.x.snapshots.bytes += keptMemory(k.Key)
}

// SnapshotsNeed reports whether a snapshot has a replaced line in a segment.
func (x *Index) SnapshotsNeed(seg uint32) bool {
	x.order.mu.Lock()
	defer x.order.mu.Unlock()
	return slices.ContainsFunc(x.snapshots.open, func(s *Snapshot) bool { return s.segments[seg] })
}

// EndSnapshots ends all snapshots.
func (x *Index) EndSnapshots(cause error) {
	x.endSnapshotsIf(cause, func(*Snapshot) bool { return true })
}

// EndSnapshotsThatNeed ends the snapshots that have a replaced line in a segment.
func (x *Index) EndSnapshotsThatNeed(seg uint32, cause error) {
	x.endSnapshotsIf(cause, func(s *Snapshot) bool { return s.segments[seg] })
}

// EndSnapshotsWithOldValue ends the snapshots that have a replaced value of a key from first to last.
func (x *Index) EndSnapshotsWithOldValue(first, last string, cause error) {
	x.endSnapshotsIf(cause, func(s *Snapshot) (found bool) {
		if s.kept == nil {
			return false
		}
		s.kept.Ascend(x.snapshots.probeFor(first), func(k *store.Listed) bool {
			found = k.Key <= last && exists(k) && !k.Deleted
			return k.Key <= last && !found
		})
		return found
	})
}

func (x *Index) endSnapshotsIf(cause error, shouldEnd func(*Snapshot) bool) {
	x.order.mu.Lock()
	defer x.order.mu.Unlock()
	for _, s := range slices.Clone(x.snapshots.open) {
		if shouldEnd(s) {
			s.endLocked(cause)
		}
	}
}
