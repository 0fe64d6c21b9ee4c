package keydir

import (
	"hash/maphash"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"ringkv/gateway/record"
	"ringkv/node/store"
)

// This file finds the folders that grow without end. Once the keys take three quarters of their room, a folder may add
// as much as is still free, its subfolders half of that, and theirs a quarter. So where one folder grows alone:
//
//	0 % ────────── 75 % ────── 80 % ────── 83 % ────── 88 % ────── 100 %
//	               counting    a/b/c/      a/b/        a/          all folders
//	               begins      stops       stops       stops       stop
//
// The folder that grows stops before its parent does, and leaves room for all others.

const (
	countedLevels = 3 // deeper folders count as their ancestor on this level
	// counters is the length of each of the two rows of Budget.grown. A folder is taken for another only if they share
	// a counter in both rows, which happens to one pair in 16 million.
	counters  = 4096
	maxNamed  = 32       // stopped folders whose names a Budget keeps
	maxMargin = 16 << 20 // bytes by which the keys may exceed their Budget
)

// A Budget counts what the keys of an Index take of the memory, or of the disk. It is safe for concurrent use.
type Budget struct {
	size atomic.Int64 // 0 for no limit
	used atomic.Int64

	// grown has the bytes that each folder has added since the Budget became short, or since the start. It is a
	// count-min sketch, so a client that creates folders without end can't make it larger.
	grown    [2][counters]atomic.Int64
	counting bool         // grown may have counts; Index.lock guards it
	start    atomic.Int64 // what was used when counting began

	mu    sync.Mutex      // guards named
	named map[string]bool // folders that have been stopped, and may still be
}

// Resize sets how many bytes the keys may take. 0 is no limit.
func (b *Budget) Resize(size int64) { b.size.Store(size) }

// Usage returns how many bytes the keys take, and how many they may take.
func (b *Budget) Usage() (used, size int64) { return b.used.Load(), b.size.Load() }

// Short reports whether the keys take more than three quarters of their room.
func (b *Budget) Short() bool {
	used, size := b.Usage()
	return size > 0 && used > size/4*3
}

func (b *Budget) free() int64 { return b.size.Load() - b.used.Load() }

// margin is the further room that new keys have if they are locks.
func (b *Budget) margin() int64 { return min(b.size.Load()/8, maxMargin) }

// foldersOf returns the counted folders of a key, the outermost first. For a key outside folders, that is only "".
func foldersOf(key string) (folders [countedLevels]string, n int) {
	for end := 0; n < countedLevels; n++ {
		slash := strings.IndexByte(key[end:], '/')
		if slash < 0 {
			break
		}
		end += slash + 1
		folders[n] = key[:end]
	}
	return folders, max(n, 1)
}

func (b *Budget) countersOf(folder string) [2]*atomic.Int64 {
	hash := maphash.String(seed, folder)
	return [2]*atomic.Int64{&b.grown[0][hash%counters], &b.grown[1][hash>>32%counters]}
}

// needs returns how much room must be free for a folder to grow further.
func (b *Budget) needs(folder string) int64 {
	pair := b.countersOf(folder)
	level := max(strings.Count(folder, "/"), 1)
	grown := min(pair[0].Load(), pair[1].Load())
	if folder == "" { // the top level is charged with new folders, and isn't credited when they go
		grown = min(grown, b.used.Load()-b.start.Load())
	}
	return grown << (level - 1)
}

func (b *Budget) stops(folder string) bool {
	needs := b.needs(folder)
	return needs > 0 && needs >= b.free()
}

// stopsLocks is like stops, for the larger allowance of new keys that are locks.
func (b *Budget) stopsLocks(folder string) bool { return b.needs(folder) >= 2*b.free()+b.margin() }

// chargeLocked adds the bytes that a key has gained, which may be negative. opensFolder says that it is the first key
// of its top-level folder.
func (b *Budget) chargeLocked(key string, bytes int64, opensFolder bool) {
	if bytes == 0 {
		return
	}
	b.used.Add(bytes)
	if !b.Short() {
		b.stopCountingLocked()
		return
	}
	if record.Reserved(key) {
		return
	}
	if !b.counting {
		b.counting = true
		b.start.Store(b.used.Load() - bytes)
	}
	folders, n := foldersOf(key)
	for _, folder := range folders[:n] {
		b.grow(folder, bytes)
	}
	if opensFolder {
		b.grow("", bytes)
	}
}

func (b *Budget) grow(folder string, bytes int64) {
	for _, counter := range b.countersOf(folder) {
		counter.Store(max(0, counter.Load()+bytes))
	}
	if bytes > 0 && b.stops(folder) {
		b.name(folder)
	}
}

func (b *Budget) stopCountingLocked() {
	if !b.counting {
		return
	}
	b.counting = false
	for row := range b.grown {
		for i := range b.grown[row] {
			b.grown[row][i].Store(0)
		}
	}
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

// Stops returns some of the stopped folders, in order. It leaves out those that have a stopped subfolder, which is the
// likelier cause.
func (b *Budget) Stops() (stops []store.Stop) {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.named, func(folder string, _ bool) bool { return !b.Short() || !b.stops(folder) })
	if b.Short() && b.free() <= 0 {
		stops = append(stops, store.Stop{All: true, Locks: b.stopsLocks("")})
	}
	folders := slices.Sorted(maps.Keys(b.named))
	for i, folder := range folders {
		hasStoppedSubfolder := folder != "" && i+1 < len(folders) && strings.HasPrefix(folders[i+1], folder)
		if !hasStoppedSubfolder {
			stops = append(stops, store.Stop{Folder: folder, Locks: b.stopsLocks(folder)})
		}
	}
	return stops
}

// StopOf returns why a Budget of the index has no room for a new key, or nil if it has. Of several stopped folders, it
// names the outermost.
func (x *Index) StopOf(b *Budget, key string) *store.Stop {
	if !b.Short() || record.Reserved(key) {
		return nil
	}
	var stop *store.Stop
	if b.free() <= 0 {
		stop = &store.Stop{All: true, Locks: 2*b.free()+b.margin() <= 0}
	}
	check := func(folder string) {
		if !b.stops(folder) {
			return
		}
		if stop == nil {
			stop = &store.Stop{Folder: strings.Clone(folder)}
			b.name(folder)
		}
		stop.Locks = stop.Locks || b.stopsLocks(folder)
	}
	if b.stops("") && x.opensFolder(key) {
		check("")
	}
	folders, n := foldersOf(key)
	for _, folder := range folders[:n] {
		check(folder)
	}
	return stop
}

// HasMemoryFor implements store.Budgeted. It is the last defence, against what gateways haven't refused: writes through
// older gateways, and the repair of a small node that was down while a folder grew. The last sixteenth of the memory is
// closed to folders that have added twice their allowance. Beyond maxMargin, the index takes no new key of a
// client. It still takes decisions, without which no transaction could change or delete the keys that exist.
func (x *Index) HasMemoryFor(key string, staged int, urgent bool) bool {
	b := &x.Memory
	used, size := b.Usage()
	used += int64(staged) * x.memoryOf(key, &Entry{})
	if size == 0 || used <= size-size/16 {
		return true
	}
	if _, at := x.find(key); at.item >= 0 {
		return true
	}
	if used > size+maxMargin {
		return record.Record{Key: key}.IsOwnState() || record.IsDecisionKey(key)
	}
	isFarBeyond := func(folder string) bool { return b.needs(folder) >= max(2*(size-used), size/32) }
	folders, n := foldersOf(key)
	closed := slices.ContainsFunc(folders[:n], isFarBeyond) || isFarBeyond("") && x.opensFolder(key)
	return urgent || !closed
}

// memoryOf estimates what an entry takes, by the rule in the store's README.
func (x *Index) memoryOf(key string, e *Entry) int64 {
	const perKey, perExpiry, perLock = 120, 64, 128
	name := int64(len(key))
	bytes := perKey + name*3/2
	if e.has(flagExpires) {
		bytes += perExpiry + name
	}
	if e.has(flagMarked) && !e.has(flagDeleted) { // it may be a lock, which the node also keeps in a map
		bytes += perLock + name
	}
	if x.LinesInMemory {
		bytes += 3 * int64(e.Size)
	}
	return bytes
}

// chargeLocked counts the change of a key's entry from old to e. Either may be nil.
func (x *Index) chargeLocked(key string, old, e *Entry) {
	var memory, disk int64
	if e != nil {
		memory, disk = x.memoryOf(key, e), int64(e.Size)
	}
	if old != nil {
		memory, disk = memory-x.memoryOf(key, old), disk-int64(old.Size)
	}
	opensFolder := old == nil && (x.Memory.Short() || x.Disk.Short()) && x.opensFolderLocked(key)
	x.Memory.chargeLocked(key, memory, opensFolder)
	x.Disk.chargeLocked(key, disk, opensFolder)
}

func (x *Index) opensFolder(key string) bool {
	x.order.mu.Lock()
	defer x.order.mu.Unlock()
	return x.opensFolderLocked(key)
}

// opensFolderLocked reports whether key lies in a top-level folder of which the index has no other key. Such keys
// count together, or a client that makes up a folder for each key would never be stopped.
func (x *Index) opensFolderLocked(key string) bool {
	o := x.order
	folders, _ := foldersOf(key)
	if folders[0] == "" || !o.built.Load() {
		return false
	}
	known := false
	o.sought = folders[0]
	o.tree.Ascend(refSought, func(r ref) bool {
		other := o.keyLocked(r)
		known = other != key && strings.HasPrefix(other, folders[0])
		return other == key
	})
	o.sought = ""
	return !known
}
