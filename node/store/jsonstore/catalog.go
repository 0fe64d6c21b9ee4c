package jsonstore

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"slices"

	"ringkv/gateway/record"
)

// A catalog lists the changes of a file by key and version, and says where their lines lie:
//
//	blocks of changes    4 KiB each
//	blocks above them    with the first change of each block, and where the block begins
//	the top block        above all others
//	the end              says where the other blocks end, and where the top begins
//
// So a search reads one block of each kind. A block begins with its length and a checksum. A key
// leaves out what it has in common with the one before.
//
// In the blocks above, the Origin of an entry is the newest version in the block that it points to,
// so that a search for recent changes can skip that block. Earlier releases ignore this field, and
// leave it out of the catalogs that they write.
const (
	blockBytes = 4 << 10
	blockHead  = 4 + 4
	catalogEnd = "ringkv keys 2\n"
	endBytes   = 4 + 4 + len(catalogEnd) + 4
)

const (
	changeDeleted = 1 << iota
	changeOrigin
	changeExpires
	changeNewest
	changeRank // and the next bit: see change.rank
)

// A sorter makes a catalog. It holds changes as they are written, so they take little memory.
type sorter struct {
	text []byte
	all  []span
}

// newSorter returns one for the changes of a file of that size. It takes what most files need.
func newSorter(bytes int64) *sorter {
	return &sorter{text: make([]byte, 0, bytes/6), all: make([]span, 0, bytes/200)}
}

// A span is where a change lies in the text of its sorter: its key, and the rest.
type span struct{ key, rest, end uint32 }

func (s *sorter) add(c *change) {
	key := len(s.text)
	s.text = append(s.text, c.Key...)
	rest := len(s.text)
	s.text = c.appendRest(s.text)
	s.all = append(s.all, span{uint32(key), uint32(rest), uint32(len(s.text))})
}

// appendRest appends all but the key. It begins with what the order depends on.
func (c *change) appendRest(b []byte) []byte {
	b = appendOrdered(b, c.Version)
	b = append(b, c.rank()*changeRank|flagIf(c.Deleted, changeDeleted)|
		flagIf(!c.Origin.IsZero(), changeOrigin)|flagIf(c.Expires != 0, changeExpires)|
		flagIf(c.newest.After(c.Version), changeNewest))
	b = binary.AppendUvarint(b, uint64(c.off))
	b = binary.AppendUvarint(b, uint64(c.length))
	b = binary.AppendUvarint(b, uint64(c.Size))
	if !c.Origin.IsZero() {
		b = appendOrdered(b, c.Origin)
	}
	if c.Expires != 0 {
		b = binary.AppendUvarint(b, uint64(c.Expires))
	}
	if c.newest.After(c.Version) {
		b = appendOrdered(b, c.newest)
	}
	return b
}

const orderedBytes = 16 + 1 // a version and what follows it

// appendOrdered appends a version so that its bytes are in the order of versions.
func appendOrdered(b []byte, v record.Version) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, v.HLC), v.Writer)
}

// catalog returns the catalog of all that was added.
func (s *sorter) catalog() []byte {
	slices.SortFunc(s.all, func(a, b span) int {
		if c := bytes.Compare(s.text[a.key:a.rest], s.text[b.key:b.rest]); c != 0 {
			return c
		}
		return bytes.Compare(s.text[a.rest:a.rest+orderedBytes], s.text[b.rest:b.rest+orderedBytes])
	})
	s.dropHidden()
	out, top, above := s.appendBlocks(make([]byte, 0, len(s.text)))
	changes := len(out)
	for len(above.all) > 1 {
		out, top, above = above.appendBlocks(out)
	}
	return appendEnd(out, changes, top)
}

// dropHidden leaves out ballots if the value before them counts. A search for the last change up to
// a version would find the ballot, and maybe not the value.
func (s *sorter) dropHidden() {
	var last change
	s.all = slices.DeleteFunc(s.all, func(at span) bool {
		c := (&parser{rest: s.text[at.rest:at.end]}).change()
		c.Key = stringOf(s.text[at.key:at.rest])
		if c.none && c.Key == last.Key && c.compare(&last) < 0 {
			return true
		}
		last = c
		return false
	})
}

func appendEnd(out []byte, changes, top int) []byte {
	end := len(out)
	out = order.AppendUint32(out, uint32(changes))
	out = order.AppendUint32(out, uint32(top))
	out = append(out, catalogEnd...)
	return order.AppendUint32(out, crc32.Checksum(out[end:], castagnoli))
}

// sealBlock fills in the beginning of a block.
func sealBlock(b []byte) {
	order.PutUint32(b, uint32(len(b)-blockHead))
	order.PutUint32(b[4:], crc32.Checksum(b[blockHead:], castagnoli))
}

// appendBlocks appends all changes. It returns where the last block begins, and what belongs into
// the blocks above.
func (s *sorter) appendBlocks(out []byte) (_ []byte, last int, above *sorter) {
	above = &sorter{}
	for i := 0; i < len(s.all); {
		last = len(out)
		out = append(out, make([]byte, blockHead)...)
		entry := change{off: uint32(last)}
		for first, before := i, []byte(nil); i < len(s.all); i++ {
			key, rest := s.text[s.all[i].key:s.all[i].rest], s.text[s.all[i].rest:s.all[i].end]
			same := commonPrefix(before, key)
			if i == first {
				entry.Key, entry.Version = stringOf(key), readOrdered(rest)
			} else if i > first+1 && len(out)-last+len(key)-same+len(rest)+4 > blockBytes {
				break // with less than two changes in a block, there would never be a top
			}
			out = binary.AppendUvarint(out, uint64(same))
			out = binary.AppendUvarint(out, uint64(len(key)-same))
			out = append(append(out, key[same:]...), rest...)
			before = key
			c := (&parser{rest: rest}).change()
			entry.Origin = record.Later(entry.Origin, record.Later(c.Version, c.Origin))
		}
		above.add(&entry)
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
