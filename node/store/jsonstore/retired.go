package jsonstore

import (
	"fmt"
	"sync"
	"sync/atomic"

	"ringkv/hashring/protocol/erasure"
	"ringkv/node/store"
)

// Compaction copies only current lines. If a snapshot has a replaced line in a compacted segment, that segment is retired:
// its name is removed as usual, and its file stays open until no snapshot needs it. So compaction waits for no snapshot, and
// a crash leaves nothing to clean up.

// retiredSegments are the segments that compaction has replaced, and whose files are still open.
type retiredSegments struct {
	bytes atomic.Int64 // their total size

	mu   sync.Mutex // guards byID, and is held while a segment moves there
	byID map[uint32]*segment
}

var (
	errEndedForDisk    = fmt.Errorf("%w, since it kept files that the full disk needs", store.ErrSnapshotEnded)
	errEndedForErasure = fmt.Errorf("%w, since old values were erased", store.ErrSnapshotEnded)
)

// retire takes segments that the index no longer points to off the list. closeRetired closes their files.
func (s *Store) retire(run []*segment) {
	r := &s.retired
	r.mu.Lock()
	defer r.mu.Unlock()
	s.segments.remove(run...)
	if r.byID == nil {
		r.byID = map[uint32]*segment{}
	}
	for _, seg := range run {
		r.byID[seg.id] = &segment{id: seg.id, number: seg.number, file: seg.file} // without its journal and indexes
		r.byID[seg.id].size.Store(seg.size.Load())
		r.bytes.Add(seg.size.Load())
	}
}

// readable returns the segment of that id, even if it is retired, or nil if its file is closed.
func (s *Store) readable(id uint32) *segment {
	if seg := s.segments.get(id); seg != nil {
		return seg
	}
	s.retired.mu.Lock()
	defer s.retired.mu.Unlock()
	return s.retired.byID[id]
}

// closeRetired closes the retired segments that no snapshot needs.
func (s *Store) closeRetired() {
	r := &s.retired
	if r.bytes.Load() == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, seg := range r.byID {
		if s.index.SnapshotsNeed(id) {
			continue
		}
		if err := seg.file.Close(); err != nil {
			s.log.Warn("can't close a compacted segment", "file", seg.name(), "error", err)
		}
		delete(r.byID, id)
		r.bytes.Add(-seg.size.Load())
	}
}

// releaseRetired closes all retired segments, and ends the snapshots that need them. It reports whether there were any.
func (s *Store) releaseRetired(cause error) bool {
	s.retired.mu.Lock()
	found := len(s.retired.byID) > 0
	for id := range s.retired.byID {
		s.index.EndSnapshotsThatNeed(id, cause)
	}
	s.retired.mu.Unlock()
	s.closeRetired()
	return found
}

// releaseRetiredIfNearlyFull frees the disk before compaction finds too little space for its next copy.
func (s *Store) releaseRetiredIfNearlyFull() {
	if s.retired.bytes.Load() > 0 && s.nearlyFull() {
		s.releaseRetired(errEndedForDisk)
	}
}

// eraseFromSnapshots ends the snapshots that may have a value which is to be erased. No search covers retired segments, so
// any of them may contain such a value.
func (s *Store) eraseFromSnapshots(request *erasure.Request) {
	for _, keys := range request.Ranges() {
		s.index.EndSnapshotsWithOldValue(keys.First, keys.Last, errEndedForErasure)
	}
	s.releaseRetired(errEndedForErasure)
}
