package jsonl

import (
	"bytes"
	"testing"

	"ringkv/hashring/protocol/record"
)

// TestRecoveryTellsTornFromLost reads two batches of two lines, a b and c d, with some changed.
func TestRecoveryTellsTornFromLost(t *testing.T) {
	lines := map[rune][]byte{'?': []byte("garbage\n")}
	for i, key := range "abcd" {
		l := lineAt(record.Record{Key: string(key), Version: sample.Version},
			BatchPos{uint64(1 + i/2), uint32(1 + i%2), 2})
		lines[key] = l.AppendTo(nil)
	}
	for _, c := range []struct {
		file, want string
		lost       bool
	}{
		{"abcd", "abcd", false},
		{"abc", "ab", false},
		{"ab?d", "ab", false},
		{"abcd?", "abcd", false},
		{"a?cd", "acd", true},
		{"cd", "cd", true},
	} {
		var text []byte
		for _, key := range c.file {
			text = append(text, lines[key]...)
		}
		got := ""
		r := NewRecovery(0, 0, func(p Piece) { got += p.Key })
		in := NewReader(bytes.NewReader(text), 0, int64(len(text)))
		for p, err := in.Next(); err == nil; p, err = in.Next() {
			r.Feed(p)
		}
		if got != c.want || r.Lost >= 0 != c.lost {
			t.Errorf("%s: lines %q, lost at %d; want %q, lost: %v", c.file, got, r.Lost, c.want, c.lost)
		}
		if good := int64(len(c.want) * len(lines['a'])); !c.lost && r.Good != good {
			t.Errorf("%s: the good part ends at %d, want %d", c.file, r.Good, good)
		}
	}
}
