package jsonl

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"ringkv/hashring/protocol/record"
)

// FuzzRecordLine writes a record as a line, which encoding/json must read as the same, and reads it
// back.
func FuzzRecordLine(f *testing.F) {
	f.Add("key", "text/plain", []byte("value"), uint64(1), uint64(2), false, false, uint64(0),
		uint64(0), uint64(1<<64-1), int64(0))
	f.Add("k\"\\\n", "\xff", []byte{0, 1, 255}, uint64(1<<63), uint64(0), false, true, uint64(1),
		uint64(0), uint64(0), int64(1_798_000_000))
	f.Add("é\u2028😀", "", []byte(`{"a":"\u0041\\"}`), uint64(0), uint64(1), true, false, uint64(0),
		uint64(3), uint64(1), int64(1))
	f.Add("k", "", []byte{}, uint64(0), uint64(0), false, false, uint64(0), uint64(3),
		uint64(0), int64(0))
	f.Add("k", "text", []byte("v"), uint64(0), uint64(0), false, true, uint64(2), uint64(3),
		uint64(42), int64(-1))
	f.Fuzz(func(t *testing.T, key, typ string, value []byte, hlc, writer uint64, deleted,
		derived bool, origin, ballot, flags uint64, expires int64) {
		r := record.Record{
			Key: key, Version: record.Version{HLC: hlc,
				Writer: writer}, Deleted: deleted, Type: typ, Value: value,
			Flags: flags, Expires: expires,
			Derived: derived, Origin: record.Version{HLC: origin,
				Writer: origin / 3}, Ballot: record.Version{HLC: ballot / 2, Writer: ballot},
		}
		want := lineAt(r, BatchPos{7, 1, 2})
		raw := want.AppendTo(nil)
		if bytes.IndexByte(raw, '\n') != len(raw)-1 {
			t.Fatalf("not one line: %q", raw)
		}
		raw = raw[:len(raw)-1]
		var fields map[string]any
		if err := json.Unmarshal(raw, &fields); err != nil {
			t.Fatalf("not JSON: %v: %q", err, raw)
		}
		if text, ok := fields["key"]; (ok && text != key) || (!ok && utf8.ValidString(key) &&
			strings.IndexFunc(key, isControl) < 0) {
			t.Fatalf("encoding/json reads the key %q as %q", key, text)
		}
		if text, ok := fields["value"]; ok && text != string(value) {
			t.Fatalf("encoding/json reads the value %q as %q", value, text)
		}
		got := Decode(raw)
		if !got.OK || got.Pos != want.Pos ||
			fmt.Sprintf("%+v", got.Record) != fmt.Sprintf("%+v", want.Record) {
			t.Fatalf("%q is read as %+v, want %+v", raw, got, want)
		}
	})
}

// FuzzLock does the same with the lock of a value or a tombstone.
func FuzzLock(f *testing.F) {
	f.Add("adf4238a-882b-9ddc-4a9d-5b6758e4159e", uint64(2), true, int32(15000), int64(0), false, uint64(0))
	f.Add("", uint64(0), false, int32(0), int64(0), true, uint64(0))
	f.Add("", uint64(0), false, int32(0), int64(0), true, uint64(8))
	f.Add("\"}\xff", uint64(1<<64-1), false, int32(-1), int64(-1), true, uint64(1<<64-1))
	f.Fuzz(func(t *testing.T, session string, index uint64, deletes bool, delay int32, until int64,
		deleted bool, pending uint64) {
		r := sample
		r.Deleted, r.Lock = deleted, &record.Lock{Session: session, Index: index, Delete: deletes,
			Delay: time.Duration(delay) * time.Millisecond, Until: until,
			Pending: record.Version{HLC: pending, Writer: pending >> 1}}
		want := lineAt(r, Unbatched)
		raw := bytes.TrimSuffix(want.AppendTo(nil), []byte{'\n'})
		got := Decode(raw)
		if !json.Valid(raw) || !got.OK || !reflect.DeepEqual(got.Record, want.Record) {
			t.Fatalf("%q is read as %+v with the lock %+v, want %+v", raw, got, got.Lock, r.Lock)
		}
		raw[bytes.Index(raw, []byte(`"index":`))+len(`"index":`)] ^= 1
		if Decode(raw).HeadOK {
			t.Fatalf("the damaged lock in %q is believed", raw)
		}
	})
}

func isControl(r rune) bool { return r < ' ' && r != '\t' && r != '\n' && r != '\r' }

// FuzzDamagedLine changes a line anywhere: it must be read as what it was, or not be believed.
func FuzzDamagedLine(f *testing.F) {
	f.Add(uint16(0), byte(1))
	f.Add(uint16(100), byte(0x80))
	want := lineAt(sample, BatchPos{812, 3, 64})
	whole := want.AppendTo(nil)
	whole = whole[:len(whole)-1]
	f.Fuzz(func(t *testing.T, at uint16, change byte) {
		raw := bytes.Clone(whole)
		raw[int(at)%len(raw)] ^= change
		got := Decode(raw)
		if got.HeadOK && (got.Key != want.Key || got.Version != want.Version ||
			got.Pos != want.Pos) {
			t.Fatalf("%q is believed to be about %q", raw, got.Key)
		}
		if got.OK && !bytes.Equal(got.Value, want.Value) {
			t.Fatalf("%q is believed to hold %q", raw, got.Value)
		}
	})
}

func BenchmarkEncodeLine(b *testing.B) {
	l := lineAt(sample, BatchPos{812, 3, 64})
	buf := make([]byte, 0, 1024)
	b.ReportAllocs()
	for b.Loop() {
		buf = l.AppendTo(buf[:0])
	}
	b.SetBytes(int64(len(buf)))
}

func BenchmarkDecodeLine(b *testing.B) {
	l := lineAt(sample, BatchPos{812, 3, 64})
	raw := l.AppendTo(nil)
	raw = raw[:len(raw)-1]
	b.SetBytes(int64(len(raw)))
	b.ReportAllocs()
	for b.Loop() {
		if got := Decode(raw); !got.OK {
			b.Fatal("not ok")
		}
	}
}

func lineAt(r record.Record, at BatchPos) Line {
	l := RecordLine(r)
	l.Pos = at
	return l
}

// sample is a record with a key of 20 bytes and a value of 100.
var sample = record.Record{Key: "key-0000000000000001", Version: record.Version{HLC: 2, Writer: 1},
	Value: fmt.Appendf(nil, "%0100d", 1)}
