package jsonstore

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// FuzzReplay opens a log whose lines are any bytes, as the last segment and as a sealed one. The
// store must open or refuse, and never panic. It must take writes afterwards, and hold the same
// when it is opened again.
func FuzzReplay(f *testing.F) {
	one := lineAt(record.Record{Key: "a", Version: record.Version{HLC: 1}, Value: []byte("v")},
		jsonl.Unbatched)
	two := jsonl.Line{Kind: jsonl.KindState, Slot: 3, Pos: jsonl.BatchPos{Batch: 2, Line: 1, Of: 1},
		Value: []byte(`{}`)}
	both := two.AppendTo(one.AppendTo(nil))
	f.Add([]byte{0x11, 0x21, 0x32, 0x36, 0xff, 0x41}, both, false)
	f.Add([]byte{0x11, 0x36, 0x41, 0xfe, 0x51, 0x51}, append(both, make([]byte, 40)...), true)
	one.Lock = &record.Lock{Session: "s", Index: 1, Pending: record.Version{HLC: 1, Writer: 1}}
	f.Add([]byte{}, one.AppendTo(nil), false)
	f.Add([]byte{}, []byte("{}\n\n\x00{\"sealed\":true}\n"), true)
	f.Fuzz(func(t *testing.T, places, rest []byte, sealed bool) {
		body := append(linesAt(places), rest...)
		d := faulty.New()
		o := small()
		d.Put(segmentName(1), append(headerLine(o, 1), body...))
		if sealed {
			d.Put(segmentName(2), append(headerLine(o, 2), one.AppendTo(nil)...))
		}
		s, err := Open(d, o)
		if err != nil {
			if !errors.Is(err, ErrMissing) && !errors.Is(err, store.ErrFormat) &&
				!errors.Is(err, store.ErrLost) {
				t.Fatalf("Open: %v", err)
			}
			return
		}
		next := record.Record{Key: "next", Version: record.Version{HLC: 9}, Value: []byte("v")}
		if err := s.Apply(store.Batch{Records: []record.Record{next}}); err != nil {
			t.Fatalf("Apply: %v", err)
		}
		before := s.Stats()
		if err := s.segments.close(); err != nil {
			t.Fatal(err)
		}
		s, err = Open(d, o)
		if err != nil {
			t.Fatalf("Open again: %v", err)
		}
		if got, ok, err := s.Get("next"); !ok || err != nil || !sameRecord(got, next) {
			t.Fatalf("Get(next) = %v, %v, %v, want %v", got, ok, err, next)
		}
		if after := s.Stats(); after.Keys != before.Keys || after.LiveBytes != before.LiveBytes {
			t.Fatalf("Stats() = %+v, want as before %+v", after, before)
		}
		if err := s.segments.close(); err != nil {
			t.Fatal(err)
		}
	})
}

func headerLine(o Options, number int) []byte {
	return jsonl.EncodeMeta(jsonl.Header{
		Ringkv: "segment", Format: jsonl.Format, Node: o.Node, Disk: o.Disk,
		From: number, Segment: number, ID: "0123456789abcdef",
	})
}

func lineAt(r record.Record, at jsonl.BatchPos) jsonl.Line {
	l := jsonl.RecordLine(r)
	l.Pos = at
	return l
}

// linesAt makes a good line for each byte, with a place made of its bits, and bad ones for some.
func linesAt(places []byte) (b []byte) {
	for i, p := range places {
		from := len(b)
		of := uint32(1 + p&3)
		l := lineAt(record.Record{Key: scriptKey(i % 9), Version: record.Version{HLC: uint64(i)}},
			jsonl.BatchPos{Batch: uint64(p >> 4), Line: 1 + uint32(p>>2&3)%of, Of: of})
		b = l.AppendTo(b)
		switch p {
		case 0xff:
			b[from+9] ^= 1 // the key
		case 0xfe:
			b[len(b)-5] ^= 1 // the checksum
		case 0xfd:
			b = b[:len(b)-1] // the line end
		}
	}
	return b
}

// FuzzOperationsWithCrashes takes each byte for a step, or a crash, and compares with a map.
func FuzzOperationsWithCrashes(f *testing.F) {
	f.Add([]byte{1, 2, 3, 250, 4, 5, 251, 240, 6, 252, 7, 253}, uint64(1))
	f.Add(bytes.Repeat([]byte{9, 10, 241, 250, 240, 254}, 8), uint64(2))
	f.Add(bytes.Repeat([]byte{3, 7, 215, 11, 225, 230, 241, 228, 3, 250, 210, 241, 254}, 8),
		uint64(3))
	f.Add(bytes.Repeat([]byte{3, 7, 209, 252, 11, 225, 241, 3, 250, 246, 254}, 8), uint64(4))
	f.Fuzz(func(t *testing.T, steps []byte, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 1))
		d := faulty.New()
		r := newRunner(d, small())
		version := uint64(0)
		for _, b := range steps[:min(len(steps), 200)] {
			var s step
			switch {
			case b >= 250:
				d = crash(t, d, r, b, rng)
				continue
			case b >= 245:
				s.do = "reopen"
			case b >= 240:
				s.do = "compact"
			case b >= 220:
				s.do, s.upTo = "forget", version
				s.slot = hashring.SlotOf(scriptKey(rng.IntN(scriptKeys)))
			case b == 209:
				version += firstLock
			case b >= 210:
				s.batch.Drop = []int{hashring.SlotOf(scriptKey(rng.IntN(scriptKeys)))}
			default:
				for range 1 + b%4 {
					version++
					s.batch.Records = append(s.batch.Records, scriptRecord(rng, version))
				}
			}
			if err := r.do(s); err != nil {
				t.Fatalf("step %d: %v", b, err)
			}
		}
	})
}

// crash ends the store without closing it and goes on with what is left of its disk.
func crash(t *testing.T, d *faulty.Disk, r *runner, b byte, rng *rand.Rand) *faulty.Disk {
	t.Helper()
	next := d.Clone()
	if b > 251 {
		next = d.PowerCut([]faulty.Keep{faulty.KeepNone, faulty.KeepHalf, faulty.KeepTorn,
			faulty.KeepAll}[b%4], rng)
	}
	r.disk, r.store = next, nil
	if err := r.open(); err != nil {
		t.Fatalf("Open after a crash: %v", err)
	}
	wantOneOf(t, r.store, []content{r.acked}, "after a crash")
	return next
}
