package jsonstore

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

func nthScatteredKey(n int) string { return fmt.Sprintf("key%06d", n) }

// storeWithScatteredKeys returns a store whose keys lie in random order in so many indexed segments. Each key is its
// own value.
func storeWithScatteredKeys(t *testing.T, keys, segments int) (*Store, *faulty.Disk) {
	t.Helper()
	d, o := faulty.New(), small()
	o.HistoryBytes = 1 << 30
	s := mustOpen(t, d, o)
	var records []record.Record
	for i, n := range rand.New(rand.NewPCG(5, 5)).Perm(keys) {
		key := nthScatteredKey(n)
		records = append(records, record.Record{Key: key, Version: at(i + 1), Value: []byte(key)})
	}
	for batch := range slices.Chunk(records, keys/segments) {
		mustApply(t, s, batch...)
	}
	mustApply(t, s, record.Record{Key: "seals the last segment", Version: at(keys + 1)})
	mustCompact(t, s)
	if got := len(indexFiles(d)); got != segments {
		t.Fatalf("there are %d indexes, want %d", got, segments)
	}
	return s, d
}

func expectScatteredKeys(t *testing.T, s *Store, keys int) {
	t.Helper()
	lines, _ := allLines(t, s, asof.Query{Prefix: "key", From: at(keys), To: at(keys), Values: true, Most: 1000})
	if len(lines) != keys {
		t.Fatalf("got %d lines, want %d", len(lines), keys)
	}
	for n, l := range lines {
		if want := nthScatteredKey(n); l.Key != want || string(l.Value) != want {
			t.Fatalf("line %d is %s=%s, want %s", n, l.Key, l.Value, want)
		}
	}
}

func TestAPageOfScatteredKeysCollectsFewOtherKeys(t *testing.T) {
	const keys, most = 40_000, 4000
	s, _ := storeWithScatteredKeys(t, keys, 10)
	collected := 0
	q := asof.Query{Prefix: "key", From: at(keys), To: at(keys), Most: most}
	lines, _, err := s.Past(t.Context(), q, func(int) store.Counts {
		collected++
		return store.Counts{}
	})
	if err != nil || len(lines) != most || collected < most || collected > 2*most {
		t.Errorf("got %d lines from %d entries, %v, want %d from at most twice as many", len(lines), collected, err, most)
	}
}

func TestARangeOfKeysKeepsFewIndexesOpen(t *testing.T) {
	const segments = 2*maxOpenIndexes + 3
	s, d := storeWithScatteredKeys(t, 100*segments, segments)
	before, peak := d.OpenFiles(), 0
	d.Before(func(faulty.Op) error {
		peak = max(peak, d.OpenFiles()-before)
		return nil
	})
	expectScatteredKeys(t, s, 100*segments)
	if left := d.OpenFiles() - before; left != 0 || peak != maxOpenIndexes {
		t.Errorf("%d indexes were open at once and %d still are, want %d and 0", peak, left, maxOpenIndexes)
	}
}

func TestADamagedIndexLeavesNoKeyOutOfARange(t *testing.T) {
	const keys = 3000
	for place, offset := range map[string]func(size int) int{
		"first block":  func(int) int { return 20 },
		"middle block": func(size int) int { return size / 2 },
		"root":         func(size int) int { return size - 40 },
		"footer":       func(size int) int { return size - 1 },
	} {
		t.Run(place, func(t *testing.T) {
			s, d := storeWithScatteredKeys(t, keys, 4)
			name := indexFiles(d)[0]
			d.Flip(name, int64(offset(len(d.Bytes(name)))), 1)
			expectScatteredKeys(t, s, keys)
			if d.Bytes(name) != nil {
				t.Error("the damaged index is still there")
			}
		})
	}
}

func TestAnIndexThatCannotBeOpenedFailsARange(t *testing.T) {
	s, d := storeWithScatteredKeys(t, 400, 4)
	name := indexFiles(d)[0]
	d.Before(func(op faulty.Op) error {
		if op.Kind == "open" && op.Name == name {
			return syscall.EMFILE
		}
		return nil
	})
	q := asof.Query{From: at(400), To: at(400), Most: 1000}
	lines, _, err := s.Past(t.Context(), q, func(int) store.Counts { return store.Counts{} })
	if !errors.Is(err, syscall.EMFILE) {
		t.Errorf("got %d lines and %v, want the error of the open", len(lines), err)
	}
}
