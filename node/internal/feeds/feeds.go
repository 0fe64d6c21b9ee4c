// Package feeds has a node's change feeds.
//
// A change feed names the keys with one prefix that the node has stored, in order. A gateway that
// caches a folder holds a cursor into each node's feed, and reads only the keys behind it:
//
//	feed of app/:   app/a  app/c  app/a  │  app/b  app/a
//	                                     └ cursor: "app/a and app/b have changed"
//
// Feeds are in memory only, and all gateways share them. Whatever a node forgets costs a gateway
// one full list at most, and is never a wrong answer: it gets no cursor back.
package feeds

import (
	"container/list"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// Max bounds the feeds of a Set: one more evicts the least recently used.
const Max = 1 << 16

const (
	maxChanges   = 1 << 16 // changes in all feeds together; one more evicts the oldest
	maxNameBytes = 8 << 20 // the same bound, for the names of their keys
	maxUnread    = 1 << 14 // changes after which a feed that nobody reads ends
)

// A Set is the change feeds of a node. The zero value has none, and is safe for concurrent use.
type Set struct {
	Full *limits.Limit // reports that Max was reached

	mu        sync.Mutex // guards the rest, and each feed
	byPrefix  map[string]*feed
	byID      map[uint64]*feed
	lengths   map[int]int // how many prefixes there are of each length
	byUse     list.List   // all *feed values, the most recently used first
	changes   []*feed     // the feed of each remembered change, oldest first
	nameBytes int         // the length of the keys in all feeds

	// storing is the batch on its way to disk. Readers may see its records before Commit has added
	// them to the feeds, so answers name them as well.
	storing []record.Record
}

type feed struct {
	prefix string
	next   wire.Cursor // position behind the last change
	keys   []string    // keys of the latest changes, oldest first
	unread int         // changes since the feed was last used
	use    *list.Element
}

// Open returns the present end of the feed of prefix, and starts the feed if there is none.
func (fs *Set) Open(prefix string) wire.Cursor {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f := fs.byPrefix[prefix]
	if f == nil {
		if fs.byPrefix == nil {
			fs.byPrefix, fs.byID, fs.lengths = map[string]*feed{}, map[uint64]*feed{}, map[int]int{}
		}
		if len(fs.byPrefix) == Max {
			fs.Full.Reached()
			fs.closeLocked(fs.byUse.Back().Value.(*feed))
		}
		f = &feed{prefix: prefix, next: wire.Cursor{Feed: rand.Uint64() | 1}}
		f.use = fs.byUse.PushFront(f)
		fs.byPrefix[prefix], fs.byID[f.next.Feed] = f, f
		fs.lengths[len(prefix)]++
	}
	f.unread = 0
	fs.byUse.MoveToFront(f.use)
	return f.next
}

func (fs *Set) closeLocked(f *feed) {
	for _, key := range f.keys {
		fs.nameBytes -= len(key)
	}
	f.keys = nil
	fs.byUse.Remove(f.use)
	delete(fs.byPrefix, f.prefix)
	delete(fs.byID, f.next.Feed)
	if fs.lengths[len(f.prefix)]--; fs.lengths[len(f.prefix)] == 0 {
		delete(fs.lengths, len(f.prefix))
	}
}

// CloseOverlapping ends the feeds whose prefixes overlaps selects.
func (fs *Set) CloseOverlapping(overlaps func(prefix string) bool) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for prefix, f := range fs.byPrefix {
		if overlaps(prefix) {
			fs.closeLocked(f)
		}
	}
}

// Since returns the keys with prefix that were stored after a cursor, in any order and perhaps
// repeated, and the cursor behind them. That is zero if the feed doesn't reach back so far.
func (fs *Set) Since(prefix string, from wire.Cursor) (keys []string, next wire.Cursor) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f := fs.byPrefix[prefix]
	if f == nil || f.next.Feed != from.Feed || f.next.Seq-from.Seq > uint64(len(f.keys)) {
		return nil, wire.Cursor{}
	}
	f.unread = 0
	fs.byUse.MoveToFront(f.use)
	keys = slices.Clone(f.keys[len(f.keys)-int(f.next.Seq-from.Seq):])
	for i := range fs.storing {
		if key := fs.storing[i].Key; strings.HasPrefix(key, prefix) {
			keys = append(keys, key)
		}
	}
	return keys, f.next
}

// Moved returns the indexes of the cursors for which Since would return a key, or no cursor, or whose prefix also selects.
// The result is never nil.
func (fs *Set) Moved(cursors []wire.Cursor, also func(prefix string) bool) []int {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	moved, moving := []int{}, map[*feed]bool{}
	fs.eachStoringLocked(func(f *feed, _ string) { moving[f] = true })
	for i, at := range cursors {
		if f := fs.byID[at.Feed]; f == nil || f.next != at || moving[f] || also(f.prefix) {
			moved = append(moved, i)
		} else {
			fs.byUse.MoveToFront(f.use)
		}
	}
	return moved
}

// Behind returns how many keys Since would return at most, if nothing is stored meanwhile.
func (fs *Set) Behind(prefix string, from wire.Cursor) uint64 {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.byPrefix[prefix]; f != nil && f.next.Feed == from.Feed {
		return f.next.Seq - from.Seq + uint64(len(fs.storing))
	}
	return 0
}

// Begin announces the records that the committer is about to store.
func (fs *Set) Begin(recs []record.Record) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.storing = recs
}

// Commit adds the records of Begin to the feeds of their prefixes. If they weren't stored after
// all, a gateway merely finds that they are unchanged.
func (fs *Set) Commit() {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.eachStoringLocked(fs.addLocked)
	fs.storing = nil
}

// eachStoringLocked calls visit for each key that is being stored, with each feed that it belongs to.
func (fs *Set) eachStoringLocked(visit func(f *feed, key string)) {
	for length := range fs.lengths {
		for i := range fs.storing {
			if key := fs.storing[i].Key; length <= len(key) && fs.byPrefix[key[:length]] != nil {
				visit(fs.byPrefix[key[:length]], key)
			}
		}
	}
}

func (fs *Set) addLocked(f *feed, key string) {
	if f.unread++; f.unread > maxUnread {
		fs.closeLocked(f)
		return
	}
	f.keys, fs.changes = append(f.keys, key), append(fs.changes, f)
	f.next.Seq++
	fs.nameBytes += len(key)
	for len(fs.changes) > maxChanges || fs.nameBytes > maxNameBytes {
		fs.evictLocked()
	}
}

// evictLocked forgets the oldest change.
func (fs *Set) evictLocked() {
	oldest := fs.changes[0]
	fs.changes = fs.changes[1:]
	if len(oldest.keys) > 0 { // a feed that has ended has none
		fs.nameBytes -= len(oldest.keys[0])
	}
	if len(oldest.keys) <= 1 {
		oldest.keys = nil // frees the array of a feed that was busy once
		return
	}
	oldest.keys[0] = ""
	oldest.keys = oldest.keys[1:]
}
