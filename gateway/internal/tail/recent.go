package tail

import (
	"ringkv/gateway/internal/folders"
	"ringkv/gateway/record"
)

// generationSize is how many records a generation of recentRecords has: all that a few passes over the feeds can name.
const generationSize = 8192

// recentRecords remembers the records that were sent last. Each replica's feed names a write, often in different passes,
// and the client needs it only once.
type recentRecords struct {
	newer, older map[uint64]struct{}
}

// add notes a record, and reports whether it has to be sent.
func (s *recentRecords) add(rec record.Record) (isNew bool) {
	if rec.Version.IsZero() { // a key can return to this state, when its tombstone is collected
		return true
	}
	digest := folders.Digest(rec.Key, rec.Known(), rec.Expires)
	_, isNewer := s.newer[digest]
	_, isOlder := s.older[digest]
	if s.newer == nil || len(s.newer) == generationSize {
		s.newer, s.older = map[uint64]struct{}{}, s.newer
	}
	s.newer[digest] = struct{}{}
	return !isNewer && !isOlder
}
