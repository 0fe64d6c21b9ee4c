package foldercache

import (
	"cmp"
	"iter"
	"sync"
	"weak"

	"ringkv/hashring/protocol/record"
)

// lastVariant lets the clients that are being sent the same variant of a snapshot share its memory. It holds no
// reference, so the last of those clients frees the variant.
type lastVariant struct {
	mu       sync.Mutex
	name     string
	snapshot weak.Pointer[Snapshot]
}

// Variant returns a snapshot in which some records replace their keys, or nil if the cache has no room. The cached
// folder stays as it is. records yields, in the order of the keys, each record after the version that its key must have
// in s, which is zero for a missing key. name identifies these records. The caller releases both snapshots.
func (s *Snapshot) Variant(name string, records iter.Seq2[record.Version, record.Record], format *Format) *Snapshot {
	if s.Oversized {
		return nil
	}
	s.variant.mu.Lock()
	defer s.variant.mu.Unlock()
	if last := s.variant.snapshot.Value(); last != nil && s.variant.name == name && last.retainIfInUse() {
		return last
	}
	var items []item
	for replaces, rec := range records {
		if s.lookUp(rec.Key).Version != replaces {
			continue
		}
		it := item{key: rec.Key}
		if rec.Exists() {
			it.entry = entry{version: rec.Known(), hash: Hash(rec.Key, rec.Known())}
			if format != nil {
				it.encoded = format.Append(nil, rec.Key, &rec)
				if format.Stream {
					it.digest = Digest(rec.Key, rec.Known(), rec.Expires)
				}
			}
		}
		items = append(items, it)
	}
	next := s.with(items, *cmp.Or(format, &Format{}), s.client)
	if next != nil {
		s.variant.name, s.variant.snapshot = name, weak.Make(next)
	}
	return next
}

func (s *Snapshot) retainIfInUse() bool {
	for refs := s.refs.Load(); refs > 0; refs = s.refs.Load() {
		if s.refs.CompareAndSwap(refs, refs+1) {
			return true
		}
	}
	return false
}
