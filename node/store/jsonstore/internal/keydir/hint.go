package keydir

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"slices"

	"ringkv/gateway/record"
	"ringkv/hashring"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// A Hint spares a start from reading a segment. It lists the lines that were the newest of their keys
// and slots when it was written. Lines that it leaves out were replaced by others, which are
// durable.
type Hint struct {
	SegmentID string // Header.ID of the segment
	Size      int64  // the hint covers so many bytes of the segment
	Batch     uint64
	Lines     uint64
	Sealed    bool
	Newest    record.Version
	items     []byte // encoded as add describes
	old       bool   // the hint is of format 4
}

const (
	hintMagic = "ringkv hint 5\n"
	// Format 4 lacks the sizes of values. Versions that know only that format read the segment
	// instead of a newer hint, and write their own.
	oldHintMagic = "ringkv hint 4\n"
	identLen     = 16
	hintFixed    = len(hintMagic) + identLen + 8 + 8 + 8 + 1 + 16
)

var (
	order      = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// Encode returns the contents of the hint file.
func (h *Hint) Encode() []byte {
	b := make([]byte, 0, hintFixed+len(h.items)+4)
	if h.old {
		b = append(b, oldHintMagic...)
	} else {
		b = append(b, hintMagic...)
	}
	b = append(b, h.SegmentID...)
	b = order.AppendUint64(b, uint64(h.Size))
	b = order.AppendUint64(b, h.Batch)
	b = order.AppendUint64(b, h.Lines)
	b = append(b, flagIf(h.Sealed, 1))
	b = appendVersion(b, h.Newest)
	b = append(b, h.items...)
	return order.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// DecodeHint returns nil if b can't be trusted.
func DecodeHint(b []byte) *Hint {
	old := bytes.HasPrefix(b, []byte(oldHintMagic))
	if len(b) < hintFixed+4 || !old && !bytes.HasPrefix(b, []byte(hintMagic)) {
		return nil
	}
	body, sum := b[:len(b)-4], order.Uint32(b[len(b)-4:])
	if crc32.Checksum(body, castagnoli) != sum {
		return nil
	}
	b = body[len(hintMagic):]
	h := &Hint{SegmentID: string(b[:identLen]), old: old}
	b = b[identLen:]
	h.Size, h.Batch, h.Lines = int64(order.Uint64(b)), order.Uint64(b[8:]), order.Uint64(b[16:])
	h.Sealed, h.Newest, h.items = b[24] == 1, readVersion(b[25:]), b[41:]
	if h.Size < 0 || !h.each(func(*item) {}) {
		return nil
	}
	return h
}

func appendVersion(b []byte, v record.Version) []byte {
	return order.AppendUint64(order.AppendUint64(b, v.HLC), v.Writer)
}

func readVersion(b []byte) record.Version {
	return record.Version{HLC: order.Uint64(b), Writer: order.Uint64(b[8:])}
}

const (
	itemFixed   = 1 + 4 + 4 + 4
	recordFixed = 16 + 4 + 1 + 8
	sizeBytes   = 4
)

// add begins an item: the kind of a line, where it lies, and the length of what follows. That is
// for a record the size of its value, its version, Entry.oldest, its flags, when it expires, and
// its key. For a slot it is the number and the state.
func (h *Hint) add(kind byte, at Location, rest int) {
	h.items = append(h.items, kind)
	h.items = order.AppendUint32(h.items, at.Off)
	h.items = order.AppendUint32(h.items, at.Size)
	h.items = order.AppendUint32(h.items, uint32(rest))
}

func (h *Hint) addRecord(e Entry, key string, size int32, expires int64) {
	h.add(jsonl.KindRecord, e.Location, sizeBytes+recordFixed+len(key))
	h.items = order.AppendUint32(h.items, uint32(size))
	h.items = appendVersion(h.items, e.Version)
	h.items = order.AppendUint32(h.items, e.oldest)
	h.items = append(h.items, e.flags&^flagForgotten)
	h.items = order.AppendUint64(h.items, uint64(expires))
	h.items = append(h.items, key...)
}

func (h *Hint) addSlot(kind byte, slot int, at Location, state []byte) {
	h.add(kind, at, 2+len(state))
	h.items = order.AppendUint16(h.items, uint16(slot))
	h.items = append(h.items, state...)
}

// An item is a decoded entry of a hint: a line without its value.
type item struct {
	jsonl.Line
	at     Location // Seg is not set
	oldest uint32   // Entry.oldest
	flags  uint8    // Entry.flags
}

// each calls fn for every item, which is valid during the call. It stops and returns false at one
// that makes no sense.
func (h *Hint) each(fn func(*item)) bool {
	var it item
	for b := h.items; len(b) > 0; {
		if len(b) < itemFixed {
			return false
		}
		it = item{Line: jsonl.Line{Kind: b[0], HeadOK: true, OK: true},
			at: Location{Off: order.Uint32(b[1:]), Size: order.Uint32(b[5:])}}
		n := int(order.Uint32(b[9:]))
		b = b[itemFixed:]
		if n > len(b) || it.at.Size == 0 || int64(it.at.Off)+int64(it.at.Size) > h.Size ||
			!it.decode(b[:n], h.old) {
			return false
		}
		fn(&it)
		b = b[n:]
	}
	return true
}

func (it *item) decode(b []byte, old bool) bool {
	if it.Kind == jsonl.KindRecord {
		it.OmittedSize = unknownSize
		if !old && len(b) >= sizeBytes {
			it.OmittedSize, b = max(int32(order.Uint32(b)), unknownSize), b[sizeBytes:]
		}
	}
	switch {
	case it.Kind == jsonl.KindRecord && len(b) > recordFixed && len(b) <= recordFixed+MaxKeyBytes:
		it.Version, it.oldest = readVersion(b), order.Uint32(b[16:])
		it.Key = jsonl.StringOf(b[recordFixed:])
		it.flags, it.Expires = b[20]&^(flagForgotten|flagExpires), int64(order.Uint64(b[21:]))
		it.OK = it.flags&flagDamaged == 0
		return true
	case (it.Kind == jsonl.KindState || it.Kind == jsonl.KindDropped) && len(b) >= 2:
		it.Slot, it.Value = int(order.Uint16(b)), b[2:]
		return it.Slot < hashring.Slots
	}
	return false
}

// FillHint adds to h all lines of segment seg that the index points to.
func (x *Index) FillHint(seg uint32, h *Hint) {
	// A hint may have tens of megabytes. To grow it step by step would allocate five times that, and
	// would copy it while writes to a slot wait.
	h.items = slices.Grow(h.items, x.hintSize(seg))
	for slot, t := range x.all() {
		t.mu.RLock()
		for i := range t.entries {
			if e := t.entries[i]; e.Seg == seg {
				h.addRecord(e, t.keyOf(i), t.sizes[i], t.expiry.at[t.keyOf(i)])
			}
		}
		if at := t.lines[stateLine]; at.Seg == seg {
			h.addSlot(jsonl.KindState, slot, at, t.state)
		}
		if at := t.lines[droppedLine]; at.Seg == seg {
			h.addSlot(jsonl.KindDropped, slot, at, nil)
		}
		t.mu.RUnlock()
	}
}

// hintSize returns how many bytes FillHint would add now, at most.
func (x *Index) hintSize(seg uint32) (size int) {
	for _, t := range x.all() {
		t.mu.RLock()
		for i := range t.entries {
			if t.entries[i].Seg == seg {
				size += itemFixed + sizeBytes + recordFixed + len(t.keyOf(i))
			}
		}
		size += 2*(itemFixed+2) + len(t.state)
		t.mu.RUnlock()
	}
	return size
}

// LoadHint puts the lines that the hint of segment seg lists into the index, and returns how many
// there are. It calls damaged for those that are known to be damaged.
func (x *Index) LoadHint(seg uint32, h *Hint, damaged func(*jsonl.Line, Location)) (n uint64) {
	h.each(func(it *item) {
		n++
		it.at.Seg = seg
		if x.put(&it.Line, it.at, it.oldest, it.flags); !it.OK {
			damaged(&it.Line, it.at)
		}
	})
	return n
}
