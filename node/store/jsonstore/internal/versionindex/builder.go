package versionindex

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math"
	"slices"

	"ringkv/hashring/protocol/record"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// The layout is drawn in the package comment.
const (
	blockBytes       = 4 << 10
	blockHeaderBytes = 4 + 4
	footerMagic      = "ringkv keys 2\n"
	footerBytes      = 4 + 4 + len(footerMagic) + 4
)

var (
	order      = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// The flags of an entry.
const (
	flagDeleted = 1 << iota
	flagOrigin
	flagExpires
	flagNewest
	flagRank // this bit and the next two hold Entry.rank
)

// A Builder makes a version index from entries in any order. It holds them encoded, so they take
// little memory. The zero Builder is ready for use.
type Builder struct {
	text []byte
	all  []span
	// fileBytes is the size of what is being indexed, if known, and addedBytes that of the lines so far.
	fileBytes, addedBytes int64
	// Legacy has Finish write index blocks without newest versions, as the indexes of 0.3 have them. It is for tests.
	Legacy bool
	// pointsToBlocks says that the entries are those of index blocks.
	pointsToBlocks bool
}

// NewBuilder returns a builder with the capacity that most segments of the given size need.
func NewBuilder(bytes int64) *Builder {
	return &Builder{text: make([]byte, 0, bytes/6), all: make([]span, 0, bytes/200), fileBytes: bytes}
}

// A span locates an entry in Builder.text: its key, and the rest.
type span struct{ key, rest, end uint32 }

// Add adds a copy of an entry.
func (s *Builder) Add(e *Entry) {
	s.makeRoom(e)
	key := len(s.text)
	s.text = append(s.text, e.Key...)
	rest := len(s.text)
	s.text = e.appendRest(s.text)
	s.all = append(s.all, span{uint32(key), uint32(rest), uint32(len(s.text))})
}

// makeRoom grows the text in one step to what the whole file will need, judging by its lines so far. With long names,
// the small steps of append would leave several times the file's size as garbage.
func (s *Builder) makeRoom(e *Entry) {
	const usualRest = 128
	isFull := cap(s.text)-len(s.text) < len(e.Key)+usualRest
	if left := s.fileBytes - s.addedBytes; isFull && left > 0 && s.addedBytes > 0 {
		more := min(left, int64(len(s.text))*left/s.addedBytes*9/8)
		// slices.Grow would clear all new bytes without a preemption point. A garbage collection that begins meanwhile
		// stops the whole node, for long enough to fail a health check on a busy machine.
		s.text = append(make([]byte, 0, int64(len(s.text))+more), s.text...)
	}
	s.addedBytes += int64(e.Length)
}

// Size returns the encoded size of the entries added so far, before prefix compression.
func (s *Builder) Size() int64 { return int64(len(s.text)) }

// appendRest appends all of the entry but its key. It begins with the fields that the order depends
// on.
func (e *Entry) appendRest(b []byte) []byte {
	b = appendOrdered(b, e.Version)
	b = append(b, e.rank()*flagRank|flagIf(e.Deleted, flagDeleted)|
		flagIf(!e.Origin.IsZero(), flagOrigin)|flagIf(e.Expires != 0, flagExpires)|
		flagIf(e.newest.After(e.Version), flagNewest))
	b = binary.AppendUvarint(b, uint64(e.Off))
	b = binary.AppendUvarint(b, uint64(e.Length))
	b = binary.AppendUvarint(b, uint64(e.Size))
	if !e.Origin.IsZero() {
		b = appendOrdered(b, e.Origin)
	}
	if e.Expires != 0 {
		b = binary.AppendUvarint(b, uint64(e.Expires))
	}
	if e.newest.After(e.Version) {
		b = appendOrdered(b, e.newest)
	}
	if e.rank() == rankLocked {
		b = appendLock(b, e.Lock)
	}
	return b
}

func appendLock(b []byte, l *record.Lock) []byte {
	b = append(binary.AppendUvarint(b, uint64(len(l.Session))), l.Session...)
	b = append(binary.AppendUvarint(b, l.Index), flagIf(l.Delete, lockDeletes)|flagIf(!l.Pending.IsZero(), lockPending))
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(l.Delay)), uint64(l.Until))
	if !l.Pending.IsZero() {
		b = appendOrdered(b, l.Pending)
	}
	return b
}

// The flags of a lock.
const (
	lockDeletes = 1 << iota
	lockPending
)

const orderedBytes = 16 + 1 // a version and the flags byte

// appendOrdered appends a version so that its bytes are in the order of versions.
func appendOrdered(b []byte, v record.Version) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, v.HLC), v.Writer)
}

// Finish sorts the entries and returns the bytes of the index.
func (s *Builder) Finish() []byte {
	slices.SortFunc(s.all, func(a, b span) int {
		if c := bytes.Compare(s.text[a.key:a.rest], s.text[b.key:b.rest]); c != 0 {
			return c
		}
		return bytes.Compare(s.text[a.rest:a.rest+orderedBytes], s.text[b.rest:b.rest+orderedBytes])
	})
	s.dropHidden()
	// Each block has an entry on the level above, which adds much if the names are long.
	entryBytes := len(s.text) / max(len(s.all), 1)
	size := len(s.text) + len(s.text)/blockBytes*min(2*entryBytes, blockBytes)
	out, root, above := s.appendBlocks(make([]byte, 0, size))
	dataEnd := len(out)
	for len(above.all) > 1 {
		out, root, above = above.appendBlocks(out)
	}
	return appendFooter(out, dataEnd, root)
}

// dropHidden leaves out ballots that the value before them outranks. A search for the last entry up
// to a version would find the ballot, and maybe not the value.
func (s *Builder) dropHidden() {
	var last Entry
	s.all = slices.DeleteFunc(s.all, func(at span) bool {
		e := (&parser{rest: s.text[at.rest:at.end]}).entry()
		e.Key = jsonl.StringOf(s.text[at.key:at.rest])
		if e.NoValue && e.Key == last.Key && e.compare(&last) < 0 {
			return true
		}
		last = e
		return false
	})
}

func appendFooter(out []byte, dataEnd, root int) []byte {
	end := len(out)
	out = order.AppendUint32(out, uint32(dataEnd))
	out = order.AppendUint32(out, uint32(root))
	out = append(out, footerMagic...)
	return order.AppendUint32(out, crc32.Checksum(out[end:], castagnoli))
}

// sealBlock fills in the length and checksum of a block.
func sealBlock(b []byte) {
	order.PutUint32(b, uint32(len(b)-blockHeaderBytes))
	order.PutUint32(b[4:], crc32.Checksum(b[blockHeaderBytes:], castagnoli))
}

// appendBlocks appends the entries as one level of blocks. It returns the offset of the last block,
// and the entries for the index blocks of the level above.
func (s *Builder) appendBlocks(out []byte) (_ []byte, last int, above *Builder) {
	above = &Builder{Legacy: s.Legacy, pointsToBlocks: true}
	for i := 0; i < len(s.all); {
		last = len(out)
		out = append(out, make([]byte, blockHeaderBytes)...)
		entry := Entry{Off: uint32(last)}
		oldest := uint64(math.MaxInt64)
		for first, before := i, []byte(nil); i < len(s.all); i++ {
			key, rest := s.text[s.all[i].key:s.all[i].rest], s.text[s.all[i].rest:s.all[i].end]
			same := commonPrefix(before, key)
			if i == first {
				entry.Key, entry.Version = jsonl.StringOf(key), readOrdered(rest)
			} else if i > first+1 && len(out)-last+len(key)-same+len(rest)+4 > blockBytes {
				break // with fewer than two entries in a block, there would never be a root
			}
			out = binary.AppendUvarint(out, uint64(same))
			out = binary.AppendUvarint(out, uint64(len(key)-same))
			out = append(append(out, key[same:]...), rest...)
			before = key
			e := (&parser{rest: rest}).entry()
			entry.Origin = record.Later(entry.Origin, record.Later(e.Version, e.Origin))
			oldest = min(oldest, e.Version.HLC)
			if s.pointsToBlocks {
				oldest = min(oldest, e.oldestBelow().HLC)
			}
		}
		entry.Expires = int64(oldest)
		if s.Legacy {
			entry.Origin, entry.Expires = record.Version{}, 0
		}
		above.Add(&entry)
		sealBlock(out[last:])
	}
	return out, last, above
}

func readOrdered(b []byte) record.Version {
	return record.Version{HLC: binary.BigEndian.Uint64(b), Writer: binary.BigEndian.Uint64(b[8:])}
}

func commonPrefix(a, b []byte) int {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

func flagIf(set bool, flag uint8) uint8 {
	if set {
		return flag
	}
	return 0
}
