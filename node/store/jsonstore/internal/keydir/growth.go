package keydir

import (
	"iter"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
)

// This file finds the folders that grow without end. Once the keys take three quarters of their room, clients may add to
// a folder as much as is still free, to its subfolders half of that, and to theirs a quarter. So where one folder grows
// alone:
//
//	0 % ────────── 75 % ────── 80 % ────── 83 % ────── 88 % ────── 100 %
//	               counting    a/b/c/      a/b/        a/          all folders
//	               begins      stops       stops       stops       stop
//
// The folder that grows stops before its parent does, and leaves room for all others. A service in a stopped folder must
// still be able to elect a leader. So locks have a larger allowance, and a subfolder that has hardly grown, such as
// vault/core/, is spared.

const (
	stoppedLevels = 3  // deeper folders are stopped with their ancestor on this level
	sparedLevels  = 8  // deeper folders are spared with their ancestor on this level
	maxNamed      = 32 // stopped folders whose names a Budget keeps
)

// growth has the bytes that folders have gained since their Budget became short, or since the start.
type growth struct {
	byClients sketch
	byCopies  sketch
	// spared has the part of both that came in spite of a stop, by top-level folder.
	spared sketch
	total  atomic.Int64 // what clients and copies have added to all folders
}

// noGrowth stands in for the growth of a Budget that has counted nothing. It is never changed.
var noGrowth growth

// A rule judges the folders of a Budget that is short.
type rule struct {
	*Budget
	grown *growth
	order *keyOrder
}

func (x *Index) ruleOf(b *Budget) rule {
	r := rule{b, b.growth.Load(), x.order}
	if r.grown == nil {
		r.grown = &noGrowth
	}
	return r
}

// topFolder returns the top-level folder of a key, or "" if the key is outside folders.
func topFolder(key string) string { return key[:strings.IndexByte(key, '/')+1] }

// foldersOf iterates over the folders of a key with their levels, from 1 to deepest. For a key outside folders, the only
// one is "".
func foldersOf(key string, deepest int) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		folder := topFolder(key)
		for level := 1; level <= deepest && yield(level, folder); level++ {
			next := topFolder(key[len(folder):])
			if next == "" {
				return
			}
			folder = key[:len(folder)+len(next)]
		}
	}
}

// needs returns how much room must be free for a folder that has gained these bytes to grow further.
func (r rule) needs(folder string, gained int64) int64 {
	if folder == "" { // the top level is charged with new folders, and isn't credited when they go
		return min(gained, r.grown.total.Load())
	}
	return gained << (strings.Count(folder, "/") - 1)
}

func (r rule) stops(folder string) bool {
	needs := r.needs(folder, r.grown.byClients.of(folder))
	return (needs > 0 && needs >= r.free()) || r.closes(folder, r.free())
}

// closes reports whether the node itself refuses new keys in a folder, even copies. The last sixteenth of the room is
// closed to folders that have gained twice their allowance.
func (r rule) closes(folder string, free int64) bool {
	size := r.size.Load()
	gained := r.grown.byClients.of(folder) + r.grown.byCopies.of(folder)
	return free < size/16 && r.needs(folder, gained) >= max(2*free, size/32)
}

// lockAllowance is to new keys that are locks what the free room is to others.
func (r rule) lockAllowance() int64 {
	return 2*(r.marginBase()-r.used.Load()) + min(r.size.Load()/8, maxMargin)
}

func (r rule) stopsLocks(folder string) bool {
	return r.needs(folder, r.grown.byClients.of(folder)) >= r.lockAllowance()
}

func (r rule) hasHardlyGrown(folder string) bool {
	const fewKeys = 1 << 10
	return folder != "" && r.grown.byClients.of(folder)+r.grown.byCopies.of(folder) < max(r.size.Load()/1024, fewKeys)
}

// sparesLocked reports whether a key may be created in spite of the stops of its folders, because one of them has hardly
// grown. All such keys of a top-level folder share one allowance. Deeper subfolders get less of it, and new ones least,
// so that a client which spreads its keys over many subfolders leaves room for the others.
func (r rule) sparesLocked(key string) bool {
	for level, folder := range foldersOf(key, sparedLevels) {
		if !r.hasHardlyGrown(folder) {
			continue
		}
		allowance := r.size.Load() / 32 / int64(level)
		if r.order.isAloneLocked(key, folder) {
			allowance /= sparedLevels
		}
		return r.grown.spared.of(topFolder(key)) < allowance
	}
	return false
}

// passesStopLocked reports whether key lies in a stopped folder, and is spared.
func (r rule) passesStopLocked(key string) bool {
	_, stopped := r.outermostStop(key)
	return stopped && r.sparesLocked(key)
}

// opensFolderLocked reports whether key lies in a top-level folder of which the index has no other key. Such keys
// count together, or a client that makes up a folder for each key would never be stopped.
func (r rule) opensFolderLocked(key string) bool {
	top := topFolder(key)
	return top != "" && r.order.isAloneLocked(key, top)
}

// isAloneLocked reports whether the index is known to have no key in folder besides key.
func (o *keyOrder) isAloneLocked(key, folder string) bool {
	if !o.built.Load() {
		return false
	}
	hasOther := false
	o.sought = folder
	o.tree.Ascend(refSought, func(r ref) bool {
		other := o.keyLocked(r)
		hasOther = other != key && strings.HasPrefix(other, folder)
		return other == key
	})
	o.sought = ""
	return !hasOther
}

// countLocked adds the bytes that a key has gained to its folders, or takes off those that it has lost.
func (r rule) countLocked(c charge, bytes int64) {
	g := r.grown
	if bytes > 0 && c.source == store.FromBulkJob {
		return
	}
	g.total.Store(max(0, g.total.Load()+bytes))
	// A key that only shrinks, as a released lock does, gives back to the allowance only if its gains are taken from it.
	if c.isGone || r.passesStopLocked(c.key) {
		g.spared.add(topFolder(c.key), bytes)
	}
	if bytes < 0 {
		for _, folder := range foldersOf(c.key, sparedLevels) {
			g.byClients.add(folder, bytes)
			g.byCopies.add(folder, bytes)
		}
		return
	}
	counts := &g.byClients
	if c.source == store.FromNode {
		counts = &g.byCopies
	}
	grow := func(level int, folder string) {
		counts.add(folder, bytes)
		if level <= stoppedLevels && r.stops(folder) {
			r.name(folder)
		}
	}
	if c.isNew && r.opensFolderLocked(c.key) {
		grow(1, "")
	}
	for level, folder := range foldersOf(c.key, sparedLevels) {
		grow(level, folder)
		if level >= stoppedLevels && r.hasHardlyGrown(folder) { // its subfolders would only crowd the sketch
			break
		}
	}
}

// outermostStop returns the stop of the outermost of a key's folders that has one.
func (r rule) outermostStop(key string) (stop store.Stop, stopped bool) {
	for _, folder := range foldersOf(key, stoppedLevels) {
		if !r.stops(folder) {
			continue
		}
		if !stopped {
			stop.Folder, stopped = folder, true
		}
		stop.Locks = stop.Locks || r.stopsLocks(folder)
	}
	return stop, stopped
}

// name remembers a stopped folder for Stops.
func (b *Budget) name(folder string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.named == nil {
		b.named = map[string]bool{}
	}
	if len(b.named) < maxNamed && !b.named[folder] {
		b.named[strings.Clone(folder)] = true
	}
}

// Stops returns some of the folders that a Budget of the index has stopped, in order. It leaves out those that have a
// stopped subfolder, which is the likelier cause.
func (x *Index) Stops(b *Budget) (stops []store.Stop) {
	r := x.ruleOf(b)
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.named, func(folder string, _ bool) bool { return !b.Short() || !r.stops(folder) })
	if b.Short() && b.free() <= 0 {
		stops = append(stops, store.Stop{All: true, Locks: r.lockAllowance() <= 0})
	}
	folders := slices.Sorted(maps.Keys(b.named))
	for i, folder := range folders {
		hasStoppedSubfolder := folder != "" && i+1 < len(folders) && strings.HasPrefix(folders[i+1], folder)
		if !hasStoppedSubfolder {
			stops = append(stops, store.Stop{Folder: folder, Locks: r.stopsLocks(folder)})
		}
	}
	return stops
}

// StopOf returns the stop of a Budget of the index that concerns a new key, or nil if there is none. Of several stopped
// folders, it names the outermost.
func (x *Index) StopOf(b *Budget, key string) *store.Stop {
	if !b.Short() || record.Reserved(key) {
		return nil
	}
	r := x.ruleOf(b)
	stop, inStoppedFolder := r.outermostStop(key)
	topIsStopped, isFull := r.stops(""), b.free() <= 0
	if !inStoppedFolder && !topIsStopped && !isFull {
		return nil
	}
	x.order.mu.Lock()
	switch {
	case topIsStopped && r.opensFolderLocked(key):
		stop = store.Stop{Locks: stop.Locks || r.stopsLocks("")}
	case !inStoppedFolder || r.sparesLocked(key):
		stop.Spared, stop.Locks = true, false
	}
	x.order.mu.Unlock()
	if isFull {
		return &store.Stop{All: true, Locks: stop.Locks || r.lockAllowance() <= 0}
	}
	b.name(stop.Folder)
	return &store.Stop{Folder: strings.Clone(stop.Folder), Locks: stop.Locks, Spared: stop.Spared}
}

// HasMemoryFor implements store.Store. It is the last defence, against what gateways haven't refused: writes that
// precede their news of a stop, and the repair of a small node that was down while a folder grew. Beyond the margin, the index takes
// no new key of a client. It still takes decisions, without which no transaction could change or delete the keys that
// exist.
func (x *Index) HasMemoryFor(key string, staged int, urgent bool) bool {
	used, size := x.Memory.Usage()
	used += int64(staged) * x.memoryOf(key, &Entry{})
	if size == 0 || used <= size-size/16 {
		return true
	}
	if _, at := x.find(key); at.item >= 0 {
		return true
	}
	if used > x.Memory.marginBase()+maxMargin {
		return record.Record{Key: key}.IsOwnState() || record.IsDecisionKey(key)
	}
	if urgent {
		return true
	}
	r := x.ruleOf(&x.Memory)
	x.order.mu.Lock()
	defer x.order.mu.Unlock()
	for _, folder := range foldersOf(key, stoppedLevels) {
		if r.closes(folder, size-used) {
			return r.sparesLocked(key)
		}
	}
	return !r.closes("", size-used) || !r.opensFolderLocked(key)
}
