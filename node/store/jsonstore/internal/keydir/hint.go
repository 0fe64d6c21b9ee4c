package keydir

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"iter"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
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

// appendHeader appends what comes before the items in a hint file. A checksum of all follows them.
func (h *Hint) appendHeader(b []byte) []byte {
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
	return appendVersion(b, h.Newest)
}

// DecodeHint returns nil if b can't be trusted.
func DecodeHint(b []byte) *Hint {
	old := bytes.HasPrefix(b, []byte(oldHintMagic))
	if len(b) < hintFixed+4 || (!old && !bytes.HasPrefix(b, []byte(hintMagic))) {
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

// hintEmptyLock says in the flags of an item that its mark is markEmptyLock. Releases up to 0.13 clear this bit when they
// write a hint and when they read one, so it needs no new format.
const hintEmptyLock = flagForgotten

func (h *Hint) addRecord(e Entry, m mark, key string, size int32, expires int64) {
	h.add(jsonl.KindRecord, e.Location, sizeBytes+recordFixed+len(key))
	h.items = order.AppendUint32(h.items, uint32(size))
	h.items = appendVersion(h.items, e.Version)
	h.items = order.AppendUint32(h.items, e.oldest)
	h.items = append(h.items, (e.flags&^flagForgotten)|flagIf(m == markEmptyLock, hintEmptyLock))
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
	mark   mark
}

// each calls fn for every item, which is valid during the call. It stops and returns false at one
// that makes no sense.
func (h *Hint) each(fn func(*item)) bool {
	var it item
	for b := h.items; len(b) > 0; {
		if len(b) < itemFixed {
			return false
		}
		it = item{Kind: b[0], HeadOK: true, OK: true,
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
		switch {
		case it.flags&flagMarked == 0:
		case b[20]&hintEmptyLock != 0:
			it.mark = markEmptyLock
		default:
			it.mark = markUnread
		}
		return true
	case (it.Kind == jsonl.KindState || it.Kind == jsonl.KindDropped) && len(b) >= 2:
		it.Slot, it.Value = int(order.Uint16(b)), b[2:]
		return it.Slot < hashring.Slots
	}
	return false
}

// hintChunk is about how many bytes of a hint are in memory at a time. All of it has tens of megabytes.
const hintChunk = 1 << 20

// HintFile iterates over the contents of a hint file: the fields of h, and all lines of segment seg that
// the index points to. A chunk is valid until the next one. No lock is held while the caller has it.
func (x *Index) HintFile(seg uint32, h Hint) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		var sum uint32
		h.items = h.appendHeader(nil)
		for slot, t := range x.all() {
			if h.addTable(seg, slot, t); len(h.items) >= hintChunk {
				if sum = crc32.Update(sum, castagnoli, h.items); !yield(h.items) {
					return
				}
				h.items = h.items[:0]
			}
		}
		yield(order.AppendUint32(h.items, crc32.Update(sum, castagnoli, h.items)))
	}
}

// addTable adds the lines of one slot that lie in segment seg.
func (h *Hint) addTable(seg uint32, slot int, t *table) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for i := range t.entries {
		if e := t.entries[i]; e.Seg == seg {
			h.addRecord(e, t.markLocked(i), t.keyOf(i), t.sizes[i], t.expiry.at[t.keyOf(i)])
		}
	}
	if at := t.lines[stateLine]; at.Seg == seg {
		h.addSlot(jsonl.KindState, slot, at, t.state)
	}
	if at := t.lines[droppedLine]; at.Seg == seg {
		h.addSlot(jsonl.KindDropped, slot, at, nil)
	}
}

// LoadHint puts the lines that the hint of segment seg lists into the index, and returns how many
// there are. It calls damaged for those that are known to be damaged.
func (x *Index) LoadHint(seg uint32, h *Hint, damaged func(*jsonl.Line, Location)) (n uint64) {
	h.each(func(it *item) {
		n++
		it.at.Seg = seg
		x.put(store.FromNode, &it.Line, it.at, it.oldest, it.flags, it.mark)
		if !it.OK {
			damaged(&it.Line, it.at)
		}
	})
	return n
}
