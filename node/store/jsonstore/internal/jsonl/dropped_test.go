package jsonl

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"

	"ringkv/hashring/protocol/record"
)

func droppedLine() (Line, []byte) {
	l := RecordLine(record.Record{Key: `a{"b`, Version: record.Version{HLC: 7, Writer: 1}, Type: "text/plain",
		Lock: &record.Lock{Index: 2, Session: "s"}})
	l.Pos = Unbatched
	return l, l.AppendDropped(nil, 200000)
}

func TestADroppedLineKeepsItsHeadAndItsSize(t *testing.T) {
	want, text := droppedLine()
	raw := text[:len(text)-1]
	l := Decode(raw)
	if !l.Dropped || l.OK || !l.HeadOK || l.ValueSize() != 200000 || l.Key != want.Key || l.Version != want.Version ||
		l.Type != want.Type || *l.Lock != *want.Lock {
		t.Errorf("%s is read as %+v", raw, l)
	}
	// An unknown line whose checksum holds counts as one of another format.
	if ChecksumHolds(raw) || !json.Valid(raw) {
		t.Errorf("%s has the checksum of a whole line, or is no JSON", raw)
	}
}

func TestDamageNeverPassesForADroppedValue(t *testing.T) {
	_, text := droppedLine()
	for i := range len(text) - 1 {
		raw := slices.Clone(text[:len(text)-1])
		raw[i] ^= 1
		if l := Decode(raw); l.Dropped || l.OK || l.Kind == KindForeign {
			t.Errorf("%s is read as %+v", raw, l)
		}
	}
}

func TestADroppedLineIsFoundBehindADamagedLineEnd(t *testing.T) {
	l, text := droppedLine()
	l.Version.HLC--
	both := l.AppendTo(nil)
	both[len(both)-1] = 'x'
	both = append(both, text...)
	in := NewReader(bytes.NewReader(both), 0, int64(len(both)))
	if _, err := in.Next(); err != nil {
		t.Fatal(err)
	}
	if p, err := in.Next(); err != nil || !p.Dropped || p.Version.HLC != 7 {
		t.Errorf("the second line is %+v, %v", p.Line, err)
	}
}
