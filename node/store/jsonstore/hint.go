package jsonstore

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"

	"ringkv/gateway/record"
	"ringkv/hashring"
	"ringkv/node/store/disk"
)

// A hint spares Open from reading a segment. It lists the lines that were the newest of their keys
// and slots when it was written. Lines that it leaves out were replaced by others, which are
// durable.
type hint struct {
	ident  string // of the segment
	size   int64  // the hint covers so many bytes of the segment
	batch  uint64
	lines  uint64
	sealed bool
	newest record.Version
	items  []byte // see add
	old    bool   // it is of format 4
}

const (
	hintMagic = "ringkv hint 5\n"
	// Format 4 lacks the sizes of values. Versions that know only that format read the segment
	// instead of a newer hint, and write their own.
	oldHintMagic = "ringkv hint 4\n"
	hintLimit    = 1 << 30
	identLen     = 16
	hintFixed    = len(hintMagic) + identLen + 8 + 8 + 8 + 1 + 16
)

var order = binary.LittleEndian

func (h *hint) encode() []byte {
	b := make([]byte, 0, hintFixed+len(h.items)+4)
	if h.old {
		b = append(b, oldHintMagic...)
	} else {
		b = append(b, hintMagic...)
	}
	b = append(b, h.ident...)
	b = order.AppendUint64(b, uint64(h.size))
	b = order.AppendUint64(b, h.batch)
	b = order.AppendUint64(b, h.lines)
	b = append(b, flagIf(h.sealed, 1))
	b = appendVersion(b, h.newest)
	b = append(b, h.items...)
	return order.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// decodeHint returns nil if b can't be trusted.
func decodeHint(b []byte) *hint {
	old := bytes.HasPrefix(b, []byte(oldHintMagic))
	if len(b) < hintFixed+4 || !old && !bytes.HasPrefix(b, []byte(hintMagic)) {
		return nil
	}
	body, sum := b[:len(b)-4], order.Uint32(b[len(b)-4:])
	if crc32.Checksum(body, castagnoli) != sum {
		return nil
	}
	b = body[len(hintMagic):]
	h := &hint{ident: string(b[:identLen]), old: old}
	b = b[identLen:]
	h.size, h.batch, h.lines = int64(order.Uint64(b)), order.Uint64(b[8:]), order.Uint64(b[16:])
	h.sealed, h.newest, h.items = b[24] == 1, readVersion(b[25:]), b[41:]
	if h.size < 0 || !h.each(func(*line, uint32, uint32) {}) {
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
// for a record the size of its value, its version, entry.oldest, its flags, when it expires, and
// its key. For a slot it is the number and the state.
func (h *hint) add(kind byte, at location, rest int) {
	h.items = append(h.items, kind)
	h.items = order.AppendUint32(h.items, at.off)
	h.items = order.AppendUint32(h.items, at.size)
	h.items = order.AppendUint32(h.items, uint32(rest))
}

func (h *hint) addRecord(e entry, key string, size valueSize, expires int64) {
	h.add(kindRecord, e.location, sizeBytes+recordFixed+len(key))
	h.items = order.AppendUint32(h.items, uint32(size))
	h.items = appendVersion(h.items, e.version)
	h.items = order.AppendUint32(h.items, e.oldest)
	h.items = append(h.items, e.flags&^flagForgotten)
	h.items = order.AppendUint64(h.items, uint64(expires))
	h.items = append(h.items, key...)
}

func (h *hint) addSlot(kind byte, slot int, at location, state []byte) {
	h.add(kind, at, 2+len(state))
	h.items = order.AppendUint16(h.items, uint16(slot))
	h.items = append(h.items, state...)
}

// each calls fn for every item. It ends with false at one that makes no sense.
func (h *hint) each(fn func(l *line, off, size uint32)) bool {
	for b := h.items; len(b) > 0; {
		if len(b) < itemFixed {
			return false
		}
		l := line{kind: b[0], headOK: true, ok: true}
		off, size, n := order.Uint32(b[1:]), order.Uint32(b[5:]), int(order.Uint32(b[9:]))
		b = b[itemFixed:]
		if n > len(b) || size == 0 || int64(off)+int64(size) > h.size ||
			!l.fromItem(b[:n], h.old) {
			return false
		}
		fn(&l, off, size)
		b = b[n:]
	}
	return true
}

func (l *line) fromItem(b []byte, old bool) bool {
	if l.kind == kindRecord {
		l.leftOut = unknownSize
		if !old && len(b) >= sizeBytes {
			l.leftOut, b = max(valueSize(order.Uint32(b)), unknownSize), b[sizeBytes:]
		}
	}
	switch {
	case l.kind == kindRecord && len(b) > recordFixed && len(b) <= recordFixed+maxKeyBytes:
		l.Version, l.oldest = readVersion(b), order.Uint32(b[16:])
		l.Key = stringOf(b[recordFixed:])
		l.listed, l.Expires = b[20]&^(flagForgotten|flagExpires), int64(order.Uint64(b[21:]))
		l.ok = l.listed&flagDamaged == 0
		return true
	case (l.kind == kindState || l.kind == kindDropped) && len(b) >= 2:
		l.slot, l.Value = int(order.Uint16(b)), b[2:]
		return l.slot < hashring.Slots
	}
	return false
}

// writeHints writes the hints that are missing. The caller holds maintenance, and commit if the
// active segment is among them. Without a hint the next Open is slower, and nothing else.
func (s *Store) writeHints(ctx context.Context, segs []*segment) error {
	for _, seg := range segs {
		if s.Failed() != nil || ctx.Err() != nil {
			return ctx.Err()
		}
		if seg.hinted == seg.size.Load() {
			continue
		}
		h := &hint{
			ident: seg.ident, size: seg.size.Load(), batch: seg.batch, lines: seg.lines,
			sealed: seg.sealed, newest: s.MaxVersion(),
		}
		s.index.list(seg.id, h)
		err := disk.WriteFile(s.disk, hintName(seg.number), h.encode())
		if errors.Is(err, disk.ErrSync) {
			return s.fail("write a hint file", err)
		}
		if err != nil {
			s.log.Warn("can't write a hint file: the next start will be slower",
				"file", hintName(seg.number), "error", err)
			continue
		}
		seg.hinted = h.size
		s.options.At(PointHintWritten)
	}
	return nil
}

// list adds what lies in the segment to its hint.
func (x *index) list(seg uint32, h *hint) {
	for slot, t := range x.all() {
		t.mu.RLock()
		for i := range t.entries {
			if e := t.entries[i]; e.seg == seg {
				h.addRecord(e, t.keyOf(i), t.sizes[i], t.expiry.at[t.keyOf(i)])
			}
		}
		if at := t.lines[stateLine]; at.seg == seg {
			h.addSlot(kindState, slot, at, t.state)
		}
		if at := t.lines[droppedLine]; at.seg == seg {
			h.addSlot(kindDropped, slot, at, nil)
		}
		t.mu.RUnlock()
	}
}

// loadHint returns the hint of a segment, nil if there is none that can be used. Any error is the
// disk's.
func (s *Store) loadHint(seg *segment) (*hint, error) {
	name := hintName(seg.number)
	b, err := disk.ReadFile(s.disk, name, hintLimit)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	h := decodeHint(b)
	if h == nil {
		s.log.Warn("a hint file can't be used and is made again", "file", name)
	} else if h.ident != seg.ident { // the segment was compacted since
		return nil, nil
	}
	return h, nil
}
