package jsonstore

import (
	"bytes"
	"strings"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
)

func TestReadSkipsALongValueIfItMay(t *testing.T) {
	s := InMemory(Options{Manual: true})
	defer s.Close()
	long := bytes.Repeat([]byte{0xff}, 1<<20)
	for _, c := range []struct {
		key           string
		value         []byte
		skip, skipped bool
	}{
		{"long", long, true, true},
		{"wanted", long, false, false},
		{"short", []byte("v"), true, false},
		{strings.Repeat(`"`, 1024), long, true, false}, // the head is longer than headBytes
	} {
		want := record.Record{Key: c.key, Version: record.Version{HLC: 1}, Type: "a/b", Flags: 2, Expires: 3,
			Lock: &record.Lock{Session: "s"}, Value: c.value}
		if err := s.Apply(store.Batch{Records: []record.Record{want}}); err != nil {
			t.Fatal(err)
		}
		var keys []store.Listed
		if err := s.List(c.key, "", func(k store.Listed) bool {
			k.SkipValue = c.skip
			keys = append(keys, k)
			return true
		}); err != nil || len(keys) != 1 {
			t.Fatalf("List(%.9q) has %d keys, %v", c.key, len(keys), err)
		}
		var got record.Record
		s.Read(keys, func(_ int, r record.Record, _ error) bool { got = r; return true })
		if got.Size() != len(c.value) || (len(got.Value) == 0) != c.skipped || got.Type != want.Type ||
			got.Flags != 2 || got.Expires != 3 || got.Holder() != "s" {
			t.Errorf("Read(%.9q) has %d of %d bytes, the type %.9q, flags %d, expiry %d and holder %q", c.key,
				len(got.Value), got.Size(), got.Type, got.Flags, got.Expires, got.Holder())
		}
	}
}
