package foldercache

import (
	"encoding/binary"
	"iter"
	"sync"

	"github.com/cespare/xxhash/v2"

	"ringkv/hashring/protocol/record"
)

// Digest returns what one key adds to Snapshot.Digest. A renewed ttl keeps its version, so the expiry time counts
// too. Cursors carry the sum to other gateways: a change of this function resets their streams.
func Digest(key string, version record.Version, expires int64) uint64 {
	b := make([]byte, 0, 128) // enough for most keys
	b = binary.BigEndian.AppendUint64(b, version.HLC)
	b = binary.BigEndian.AppendUint64(b, version.Writer)
	b = binary.BigEndian.AppendUint64(b, uint64(expires))
	return xxhash.Sum64(append(b, key...))
}

// A Key is one key of a snapshot. The zero Key stands for one that the snapshot lacks.
type Key struct {
	Chunk *Chunk
	Index int
}

// Exists reports whether k isn't zero.
func (k Key) Exists() bool { return k.Chunk != nil }

// Name returns the name of a key that exists.
func (k Key) Name() string { return k.Chunk.Keys[k.Index] }

// Digest returns the key's digest, 0 unless it exists.
func (k Key) Digest() uint64 {
	if !k.Exists() {
		return 0
	}
	return k.Chunk.entries[k.Index].digest
}

// A position is a Key that keeps no chunk in memory.
type position struct{ chunk, index int32 }

var absent = position{chunk: -1}

// An edit has the positions of one key in two snapshots.
type edit struct{ before, after position }

// diffs has the edits that lead to a snapshot, by the id of the snapshot that they start from.
type diffs struct {
	mu   sync.Mutex
	from map[uint64][]edit
}

// maxDiffs bounds those. Clients that keep up start from one of the last few snapshots.
const maxDiffs = 8

// Since yields the keys whose digests differ between old and s, in order: as they were, and as they are. The
// comparison is made once for all who come from old.
func (s *Snapshot) Since(old *Snapshot) iter.Seq2[Key, Key] {
	return func(yield func(before, after Key) bool) {
		for _, e := range s.editsFrom(old) {
			if !yield(old.at(e.before), s.at(e.after)) {
				return
			}
		}
	}
}

func (s *Snapshot) editsFrom(old *Snapshot) []edit {
	if s == old {
		return nil
	}
	s.diffs.mu.Lock()
	defer s.diffs.mu.Unlock()
	edits, known := s.diffs.from[old.id]
	if !known {
		if s.diffs.from == nil || len(s.diffs.from) == maxDiffs {
			s.diffs.from = map[uint64][]edit{}
		}
		edits = compare(old, s)
		s.diffs.from[old.id] = edits
	}
	return edits
}

// compare walks two snapshots side by side. It skips the chunks that they share.
func compare(old, s *Snapshot) (edits []edit) {
	var p, q position
	for {
		switch before, after := old.at(p), s.at(q); {
		case !before.Exists() && !after.Exists():
			return edits
		case before == after:
			p, q = position{chunk: p.chunk + 1}, position{chunk: q.chunk + 1}
		case !after.Exists() || (before.Exists() && before.Name() < after.Name()):
			edits, p = append(edits, edit{p, absent}), old.behind(p)
		case !before.Exists() || before.Name() != after.Name():
			edits, q = append(edits, edit{absent, q}), s.behind(q)
		default:
			if before.Digest() != after.Digest() {
				edits = append(edits, edit{p, q})
			}
			p, q = old.behind(p), s.behind(q)
		}
	}
}

// at returns the Key at p, which is zero behind the last one.
func (s *Snapshot) at(p position) Key {
	if p == absent || int(p.chunk) == len(s.Chunks) {
		return Key{}
	}
	return Key{s.Chunks[p.chunk], int(p.index)}
}

func (s *Snapshot) behind(p position) position {
	if p.index++; int(p.index) == len(s.Chunks[p.chunk].Keys) {
		return position{chunk: p.chunk + 1}
	}
	return p
}
