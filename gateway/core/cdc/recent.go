package cdc

import (
	"golang.org/x/sync/semaphore"

	"ringkv/gateway/core/foldercache"
	"ringkv/hashring/protocol/record"
)

// A generation of recentRecords grows by generationStep records, of which the first step is free. maxGeneration is all
// that a few passes over the feeds can name.
const (
	generationStep = 128
	maxGeneration  = 8192
)

// recentRecords remembers the records that were sent last. Each replica's feed names a write, often in different passes,
// and the client needs it only once.
type recentRecords struct {
	newer, older map[uint64]struct{}
	shared       *semaphore.Weighted // Source.Recent
	taken        int                 // records of each generation that shared is charged with
}

// add notes a record, and reports whether it has to be sent.
func (s *recentRecords) add(rec record.Record) (isNew bool) {
	if rec.Version.IsZero() { // a key can return to this state, when its tombstone is collected
		return true
	}
	digest := foldercache.Digest(rec.Key, rec.Known(), rec.Expires)
	_, isNewer := s.newer[digest]
	_, isOlder := s.older[digest]
	if s.newer == nil || (len(s.newer) == generationStep+s.taken && !s.grow()) {
		s.newer, s.older = map[uint64]struct{}{}, s.newer
	}
	s.newer[digest] = struct{}{}
	return !isNewer && !isOlder
}

// grow makes room for more records, if the other Readers have left some.
func (s *recentRecords) grow() bool {
	if generationStep+s.taken == maxGeneration || !s.shared.TryAcquire(2*generationStep) {
		return false
	}
	s.taken += generationStep
	return true
}

func (s *recentRecords) close() {
	s.shared.Release(2 * int64(s.taken))
	*s = recentRecords{shared: s.shared}
}
