package coordinator

import (
	"encoding/base64"
	"math"
	"slices"
	"testing"

	"ringkv/hashring/protocol/wire"
)

func FuzzBookmark(f *testing.F) {
	f.Add([]byte{1, 2, 3}, uint64(7), uint64(math.MaxUint64), uint64(0))
	f.Add([]byte{1, 0x80}, uint64(0), uint64(1), uint64(300))
	f.Fuzz(func(t *testing.T, raw []byte, generation, feed, seq uint64) {
		ParseBookmark(string(raw))
		ParseBookmark(base64.RawURLEncoding.EncodeToString(raw))
		want := []wire.Cursor{{Feed: feed, Seq: seq}, {Feed: seq, Seq: feed}}
		text := formatBookmark(generation, want)
		if c, ok := ParseBookmark(text); !ok || c.trail.Generation != generation || !slices.Equal(c.bookmark, want) {
			t.Errorf("ParseBookmark(%q) = %+v, %v, want %v", text, c, ok, want)
		}
	})
}
