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
