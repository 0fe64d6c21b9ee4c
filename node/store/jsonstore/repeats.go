package jsonstore

import (
	"sync"

	"ringkv/node/store/jsonstore/internal/jsonl"
)

// A promise stores the whole record again, so each conditional write leaves two lines with the value that it replaces:
//
//	segment 1   k at 5                   repeated: history leaves it out
//	segment 9   k at 5, with ballot 6    history retains this one
//	segment 9   k at 6
//
// The sifter finds such lines only if they are compacted together. So the store marks the earlier line when it writes the
// later one. The marks are only in memory: after a restart, both lines may enter history.

const (
	// A segment is compacted for the sake of history if one part in repeatedShare of it is repeated lines.
	repeatedShare = 4
	// That begins once history has less free space than repeatedMargin times those lines. An undo writes about as much
	// as they take, and compaction has to stay ahead of it.
	repeatedMargin = 2
)

// repeatedLines has the lines of a segment for which a later line stands. It is safe for concurrent use.
type repeatedLines struct {
	mu     sync.Mutex
	starts []uint64 // one bit for each minRecordLine bytes, set if one of the lines begins there
	bytes  int64    // total size of the lines
}

func (r *repeatedLines) add(off, size uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := int(off / minRecordLine)
	if missing := n/64 + 1 - len(r.starts); missing > 0 {
		r.starts = append(r.starts, make([]uint64, missing)...)
	}
	r.starts[n/64] |= 1 << (n % 64)
	r.bytes += int64(size)
}

func (r *repeatedLines) has(off int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := int(off / minRecordLine)
	return n/64 < len(r.starts) && r.starts[n/64]&(1<<(n%64)) != 0
}

func (r *repeatedLines) size() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.bytes
}

// noteRepeatLocked marks the live line of a key, if a durable line is about to replace it with the same value and a
// promise. A reservation doesn't count, since it ranks below the promises before it: see rankOf.
func (s *Store) noteRepeatLocked(l *jsonl.Line) {
	isPromise := l.Kind == jsonl.KindRecord && l.Ballot.After(l.Version) && !l.Ballot.IsReservation()
	if !isPromise || !l.Exists() || s.options.History == 0 {
		return
	}
	old, ok := s.index.Get(l.Key)
	if !ok || old.Version != l.Version || old.Head().Deleted {
		return
	}
	if seg := s.segments.get(old.Seg); seg != nil {
		seg.repeated.add(old.Off, old.Size)
	}
}

// reclaimableRepeats returns the size of a segment's repeated lines, or 0 if they are too few for pickForHistory.
func (seg *segment) reclaimableRepeats() int64 {
	bytes := seg.repeated.size()
	if seg.blocked.Load() || bytes*repeatedShare < seg.size.Load() {
		return 0
	}
	return bytes
}

// pickForHistory returns the segment with the most repeated lines, if history may soon be evicted for the disk space that
// they take. pickForRoom doesn't do that, since it counts history as free space.
func (s *Store) pickForHistory() []*segment {
	free, _ := s.space()
	var best *segment
	var most, total int64
	for _, seg := range s.sealed() {
		bytes := seg.reclaimableRepeats()
		total += bytes
		if bytes > most && seg.live.Load() < free { // a copy that finds the disk full evicts history
			best, most = seg, bytes
		}
	}
	if _, used := s.archive.Extent(); best == nil || s.diskForHistory()-used >= repeatedMargin*total {
		return nil
	}
	return []*segment{best}
}
