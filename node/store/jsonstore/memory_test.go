package jsonstore

import (
	"bytes"
	"fmt"
	"runtime"
	"slices"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
)

// TestMemoryForEachKey holds the figure of the README. A key takes at most 85 bytes of the heap and
// 9/8 of its length, whatever its value. The heap may grow to twice what lives in it.
func TestMemoryForEachKey(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	for _, length := range []int{20, 86} {
		t.Run(fmt.Sprint(length, " bytes"), func(t *testing.T) { testMemory(t, length) })
	}
}

func testMemory(t *testing.T, length int) {
	// All fit one segment: ending one takes memory for a while.
	s, _ := benchStore(t, Options{SegmentBytes: 1 << 30})
	before, most := heap(), 85+float64(length)*9/8
	const keys, batch = 300_000, 1000
	for from := 0; from < keys; from += batch {
		records := benchRecords(from, batch)
		for i := range records {
			records[i].Key, records[i].Value = fmt.Sprintf("%0*d", length, from+i), nil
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
		t.Logf("with %d keys each takes %.1f bytes of the heap", n, each)
		if each > most {
			t.Errorf("that is more than %.1f", most)
		}
	}
	runtime.KeepAlive(s)
}

func TestMappedValuesTakeNoMemoryOfKeys(t *testing.T) {
	const count, valueBytes = 1000, 16 << 10
	const keyMemory = count * valueBytes / 4
	s, _ := benchStore(t, Options{Manual: true, KeyMemory: keyMemory})
	value := bytes.Repeat([]byte("v"), valueBytes)
	for records := range slices.Chunk(benchRecords(0, count), 100) {
		for i := range records {
			records[i].Value = value
		}
		if err := s.Apply(store.Batch{Records: records}); err != nil {
			t.Fatal(err)
		}
	}
	var keys []store.Listed
	if err := s.List("", "", func(k store.Listed) bool {
		keys = append(keys, k)
		return true
	}); err != nil {
		t.Fatal(err)
	}
	usedBefore, _ := s.Memory()
	heapBefore := heap()

	readBytes := 0
	s.Read(keys, func(_ int, r record.Record, err error) bool {
		readBytes += len(r.Value)
		return err == nil
	})
	if readBytes != count*valueBytes {
		t.Fatalf("read %d bytes, want %d", readBytes, count*valueBytes)
	}
	if used, _ := s.Memory(); used != usedBefore || s.ShortOfMemory() {
		t.Errorf("the keys take %d of %d bytes after the read, and took %d before", used, keyMemory, usedBefore)
	}
	if after := heap(); after > heapBefore+keyMemory {
		t.Errorf("the read has left %d bytes on the heap", after-heapBefore)
	}
}
