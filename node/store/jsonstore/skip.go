package jsonstore

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore/internal/jsonl"
	"ringkv/node/store/jsonstore/internal/versionindex"
)

// This file finds the files that a read of history can skip.
//
//	files   │ 1 │ 2 │ 3 │ 4 │ 5 │ 6 │ 7 │ 8 │
//	          ended       From───To   have only later versions
//
// A file has ended if all of its lines were superseded before From, or copied to a later file. Its date can't prove that:
// the line that superseded one of them may have come from a clock that was a day ahead, and until then the earlier line
// counts. The proof is the header of a later file, which names the highest version that the store had seen by then.
//
// Only the oldest files are skipped in this way, in the order in which they expire. So a tombstone is never skipped
// without the values that it hides, except for those of a backfill: see pageSearch.revise.

// countEnded returns how many of the first sources have ended before a version.
func (s *Store) countEnded(sources []*source, from record.Version) int {
	// The date counts as well. A collected tombstone must be sent as long as another replica may have the value before it.
	old := 0
	for old < len(sources) && sources[old].seg == nil && sources[old].retained.MayExpireFor(from.Time()) {
		old++
	}
	if old == 0 {
		return 0
	}
	proven := s.lastTimeBelow(sources, from, sources[old-1].retained.Time)
	ended := 0
	for ended < old && s.hasEnded(sources[ended], from, proven) {
		ended++
	}
	for ended > 0 && ended < old && sources[ended-1].retained.Time.Equal(sources[ended].retained.Time) {
		ended-- // files of one date have no order
	}
	return ended
}

// hasEnded reports whether a retained file has ended before from, if the store had only lower versions until proven.
func (s *Store) hasEnded(src *source, from record.Version, proven time.Time) bool {
	f := src.retained
	isProven := !f.Time.After(proven)
	if !f.IsBackfill() {
		return isProven
	}
	// Except for its last files, a backfill takes the date from the versions that superseded the lines.
	isDatedByVersions := f.Time.Before(f.Made)
	return (isProven || isDatedByVersions) && from.After(s.boundsOf(src).Newest)
}

// lastTimeBelow returns the last time of the store's clock at which all of its versions are known to have been below v.
// It stops looking once it has reached the time enough.
func (s *Store) lastTimeBelow(sources []*source, v record.Version, enough time.Time) (last time.Time) {
	if v.After(s.MaxVersion()) {
		return enough
	}
	for _, src := range slices.Backward(sources) {
		if last.Before(enough) && src.made.After(last) && v.After(s.maxVersionBefore(src)) {
			last = src.made
		}
	}
	return last
}

// maxVersionBefore returns an upper bound of the versions that the store had when a file was made.
func (s *Store) maxVersionBefore(src *source) record.Version {
	if v, ok := s.headerVersions.get(src); ok {
		return v
	}
	text := make([]byte, min(src.size, jsonl.MaxHeaderBytes))
	err := s.withFile(src, func(f disk.File) error { return disk.ReadFull(f, text, 0) })
	line, _, _ := bytes.Cut(text, []byte{'\n'})
	var h jsonl.Header
	if err != nil || !jsonl.ChecksumHolds(line) || json.Unmarshal(line, &h) != nil {
		return versionindex.Unbounded.Newest
	}
	s.headerVersions.put(src, h.MaxVersion)
	return h.MaxVersion
}

// lowerOldest makes oldestHLC cover a batch. The caller holds Store.commit, and hasn't appended the batch yet.
func (s *segment) lowerOldest(batch []placed) {
	oldest := s.oldestHLC.Load()
	for i := range batch {
		if batch[i].Kind == jsonl.KindRecord {
			oldest = min(oldest, versionindex.OldestHLC(&batch[i].Line))
		}
	}
	s.oldestHLC.Store(oldest)
}

// boundsOf returns the range of the versions in a file. It leaves an unusable index for the search to handle.
func (s *Store) boundsOf(src *source) versionindex.Bounds {
	if b, ok := s.bounds.get(src); ok {
		return b
	}
	if !s.archive.HasCurrentIndex(src.ident) {
		b := versionindex.Unbounded
		if src.seg != nil { // otherwise each read of a large undo would scan all that the undo has just written
			b.Oldest.HLC = src.seg.oldestHLC.Load()
		}
		return b
	}
	f, index, err := s.openIndex(src)
	if err != nil {
		return versionindex.Unbounded
	}
	b, err := index.Bounds()
	_ = f.Close() // it was only read
	if err != nil || b == versionindex.Unbounded {
		return versionindex.Unbounded
	}
	s.bounds.put(src, b)
	return b
}

// A fileCache remembers one fact about each file that never changes. It is safe for concurrent use.
type fileCache[T any] struct {
	mu    sync.Mutex
	facts map[string]T // by Header.ID
}

func (c *fileCache[T]) get(src *source) (T, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fact, ok := c.facts[src.ident]
	return fact, ok
}

func (c *fileCache[T]) put(src *source, fact T) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.facts == nil {
		c.facts = map[string]T{}
	}
	c.facts[src.ident] = fact
}

// prune forgets the files that are gone, once they are the majority.
func (c *fileCache[T]) prune(sources []*source) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.facts) <= 2*len(sources) {
		return
	}
	exists := make(map[string]bool, len(sources))
	for _, src := range sources {
		exists[src.ident] = true
	}
	maps.DeleteFunc(c.facts, func(id string, _ T) bool { return !exists[id] })
}
