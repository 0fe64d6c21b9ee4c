package keydir

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"slices"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// FuzzHint reads any bytes as a hint, with and without a good checksum.
func FuzzHint(f *testing.F) {
	h := Hint{SegmentID: "0123456789abcdef", Size: 500, Batch: 3, Lines: 2,
		Newest: record.Version{HLC: 4, Writer: 5}}
	h.addRecord(Entry{Version: record.Version{HLC: 4, Writer: 5}, Location: Location{1, 200, 100}},
		0, "key", 5, 1_798_000_000)
	h.addSlot(jsonl.KindState, 7, Location{1, 300, 50}, []byte(`{}`))
	f.Add(h.encode())
	f.Add([]byte(hintMagic))
	nothing := Hint{SegmentID: h.SegmentID, Size: 500, Newest: h.Newest}
	nothing.addRecord(Entry{Version: h.Newest, Location: Location{1, 200, 0}}, 0, "key", 0, 0)
	f.Add(nothing.encode())
	f.Add((&Hint{SegmentID: h.SegmentID, Size: -1}).encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, b := range [][]byte{b, withSum(b)} {
			got := DecodeHint(b)
			if got == nil {
				continue
			}
			if got.Size < 0 {
				t.Fatalf("it is of %d bytes", got.Size)
			}
			got.each(func(it *item) {
				if it.at.Size == 0 || int64(it.at.Off)+int64(it.at.Size) > got.Size || it.Slot < 0 ||
					it.Slot >= hashring.Slots || (it.Kind == jsonl.KindRecord && len(it.Key) == 0) {
					t.Fatalf("item %+v of %d bytes", it, got.Size)
				}
			})
			if again := got.encode(); !bytes.Equal(again, b) && b[len(hintMagic)+identLen+24] < 2 {
				t.Fatalf("%x is written back as %x", b, again)
			}
		}
	})
}

// encode returns the contents of the file of a hint that has its items.
func (h *Hint) encode() []byte {
	b := append(h.appendHeader(nil), h.items...)
	return order.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// withSum replaces the last four bytes by the right checksum.
func withSum(b []byte) []byte {
	if len(b) < hintFixed+4 {
		return b
	}
	body := bytes.Clone(b[:len(b)-4])
	copy(body, hintMagic)
	return order.AppendUint32(body, crc32.Checksum(body, castagnoli))
}

func TestAHintIsWrittenInChunks(t *testing.T) {
	tier.CI(t)
	x := newIndex()
	var filled Hint
	filled.Size = 1 << 30
	for i := range 100_000 {
		filled.addRecord(Entry{Off: uint32(i), Size: 1,
			Version: record.Version{HLC: 1}}, 0, fmt.Sprint("key", i), 1, 0)
	}
	if n := x.LoadHint(1, &filled, nil); n != 100_000 {
		t.Fatalf("the index has %d keys, want 100,000", n)
	}
	var file []byte
	for chunk := range x.HintFile(1, Hint{SegmentID: "0123456789abcdef", Size: filled.Size}) {
		if file = append(file, chunk...); len(chunk) > 2*hintChunk {
			t.Errorf("a chunk has %d bytes", len(chunk))
		}
	}
	h := DecodeHint(file)
	if h == nil || len(file) < 4*hintChunk {
		t.Fatalf("a hint of %d bytes can't be read, or is too small to show anything", len(file))
	}
	if n := newIndex().LoadHint(1, h, nil); n != 100_000 {
		t.Errorf("the hint lists %d lines, want 100,000", n)
	}
}

// A hint of format 4 still spares reading its segment. It knows no sizes, and none is made up.
func TestHintsWithoutSizes(t *testing.T) {
	x := newIndex()
	reload := func(change func(*Hint)) {
		t.Helper()
		h := DecodeHint(slices.Collect(x.HintFile(1, Hint{SegmentID: "0123456789abcdef", Size: 1000}))[0])
		change(h)
		x = newIndex()
		if n := x.LoadHint(1, DecodeHint(h.encode()), nil); n != 2 {
			t.Fatalf("the hint lists %d lines, want 2", n)
		}
	}
	want := func(a, b int) {
		t.Helper()
		x.BuildOrder(t.Context())
		got, _ := x.List("", "", nil)
		if len(got) != 2 || got[0].ValueSize != a || got[1].ValueSize != b {
			t.Errorf("List = %+v, want the sizes %d and %d", got, a, b)
		}
	}
	put(x, 1, record.Record{Key: "a", Value: []byte("\x00\xff\"")})
	put(x, 1, record.Record{Key: "b"})
	reload(func(*Hint) {})
	want(3, 0)

	reload(func(h *Hint) {
		b := h.items
		for h.items, h.old = nil, true; len(b) > 0; { // all are records
			n := int(order.Uint32(b[9:]))
			h.add(jsonl.KindRecord, Location{Off: order.Uint32(b[1:]), Size: order.Uint32(b[5:])},
				n-sizeBytes)
			h.items = append(h.items, b[itemFixed+sizeBytes:itemFixed+n]...)
			b = b[itemFixed+n:]
		}
	})
	want(-1, -1)
	put(x, 1, record.Record{Key: "b", Value: []byte("new")})
	reload(func(*Hint) {})
	want(-1, 3)
}
