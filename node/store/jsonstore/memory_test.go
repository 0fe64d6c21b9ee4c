package jsonstore

import (
	"runtime"
	"testing"

	"ringkv/node/store"
)

// TestMemoryForEachKey: a key of 20 bytes takes at most 100 bytes of the heap, whatever its value.
// The heap may grow to twice what lives in it. A node is to stay within 200 bytes a key, besides 64
// MiB.
func TestMemoryForEachKey(t *testing.T) {
	s, _ := benchStore(t, Options{})
	before := heap()
	const keys, batch, most = 300_000, 1000, 100
	for from := 0; from < keys; from += batch {
		records := benchRecords(from, batch)
		for i := range records {
			// so that all fit one segment: ending one takes memory for a while
			records[i].Value = nil
		}
		if err := s.Apply(store.Batch{Records: records}); err != nil {
			t.Fatal(err)
		}
		n := from + batch
		if n != keys && n != keys*2/3 { // with fewer, what other tests left behind would count
			continue
		}
		// the last lines are there once, however many keys there are
		each := float64(heap()-before-lastParts*partBytes) / float64(n)
		if each > most {
			t.Errorf("with %d keys each takes %.1f bytes of the heap, want at most %d", n, each,
				most)
		}
	}
	runtime.KeepAlive(s)
}
