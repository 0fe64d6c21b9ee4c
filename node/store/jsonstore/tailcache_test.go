package jsonstore

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"ringkv/integration/harness/tier"
	"ringkv/node/store/jsonstore/internal/keydir"
)

// Lines come back as they were written, or not at all. What was returned never changes.
func TestLastLinesStayAsWritten(t *testing.T) {
	tier.CI(t)
	rng := rand.New(rand.NewPCG(1, 2))
	type written struct {
		at   keydir.Location
		text []byte
	}
	var all, got []written
	var lines tailCache
	seg, size, found, last := uint32(1), int64(0), 0, 0
	for range 3000 {
		if rng.IntN(200) == 0 {
			seg, size = seg+1, 0
		}
		size += int64(rng.IntN(2) * rng.IntN(100)) // what a failed write left out
		text := bytes.Repeat([]byte{byte(rng.Uint32())}, 1+rng.IntN(1<<rng.IntN(22)))
		line := keydir.Location{Seg: seg, Off: uint32(size), Size: uint32(len(text))}
		lines.add(seg, size, text)
		size += int64(len(text))
		all = append(all, written{line, bytes.Clone(text)})
		if lines.get(line) != nil {
			last++
		} else if len(text) <= partBytes {
			t.Fatalf("the last line, of %d bytes, isn't there", len(text))
		}
		clear(text) // the writer uses its buffer again
		one := all[max(0, len(all)-1-rng.IntN(100))]
		if text := lines.get(one.at); text != nil {
			got = append(got, written{one.at, text})
			found++
			if !bytes.Equal(text, one.text) {
				t.Fatalf("%+v: got a line of %d, want %d", one.at, text[0], one.text[0])
			}
		}
		if len(got) > 50 {
			got = got[25:]
		}
		for _, g := range got {
			if len(g.text) != int(g.at.Size) || bytes.Count(g.text, g.text[:1]) != len(g.text) {
				t.Fatalf("%+v has changed", g.at)
			}
		}
		all = all[max(0, len(all)-200):]
	}
	t.Logf("%d lines were found, %d of them at once", found, last)
	if found < 100 || last < 2000 {
		t.Errorf("%d lines were found, %d of them at once: too few", found, last)
	}
}
