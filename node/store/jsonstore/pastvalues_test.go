package jsonstore

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

// A point-in-time read takes neighboring values from the disk together, and still judges each line by itself.
func TestPastReadsNeighborsTogether(t *testing.T) {
	const keys, large, damaged = 1000, 500, 700
	valueOf := func(i int) []byte {
		if i == large {
			return bytes.Repeat([]byte("x"), readMost)
		}
		return fmt.Appendf(nil, "value %04d %0300d", i, 0)
	}
	var batch store.Batch
	for i := range keys { // each line has two entries, one at its origin
		batch.Records = append(batch.Records, record.Record{Key: fmt.Sprintf("k%04d", i), Value: valueOf(i),
			Origin: record.Version{HLC: 1}, Version: record.Version{HLC: 2}})
	}
	d := faulty.New()
	s := mustOpen(t, d, Options{Manual: true, History: time.Hour, HistoryBytes: 1 << 30})
	if err := s.Apply(batch); err != nil {
		t.Fatal(err)
	}
	read := func(q asof.Query) ([]asof.Line, error) {
		q.To, q.Values, q.Most = asof.Never, true, 2*keys
		lines, _, err := s.Past(t.Context(), q, func(int) store.Counts { return store.Counts{} })
		return lines, err
	}
	check := func(when string, wantDamaged int) {
		t.Helper()
		lines, err := read(asof.Query{From: record.Version{HLC: 2}})
		if err != nil || len(lines) != keys {
			t.Fatalf("%s: %d lines, %v", when, len(lines), err)
		}
		for i, l := range lines {
			if l.Damaged != (i == wantDamaged) || (!l.Damaged && !bytes.Equal(l.Value, valueOf(i))) {
				t.Fatalf("%s: %s has %.20q, damaged: %v", when, l.Key, l.Value, l.Damaged)
			}
		}
	}
	check("at first", -1) // builds the index

	reads := 0
	d.Before(func(op faulty.Op) error {
		if op.Kind == "read" {
			reads++
		}
		return nil
	})
	check("while counting", -1)
	// The large value takes a read of its own, and the values on each side of it take one or two.
	if reads < 3 || reads > 5 {
		t.Errorf("%d values take %d reads, want 3 to 5", keys, reads)
	}
	combinedReads := reads - 1
	lines, err := read(asof.Query{Key: "k0003"})
	if err != nil || len(lines) != 2 || !bytes.Equal(lines[0].Value, valueOf(3)) || !bytes.Equal(lines[1].Value, valueOf(3)) {
		t.Errorf("both entries of one line: %+v, %v", lines, err)
	}

	name := s.active.name()
	d.Flip(name, int64(bytes.Index(d.Bytes(name), valueOf(damaged))), 1)
	check("with a flipped bit", damaged)

	fault, failed := errors.New("bad sector"), 0
	d.Before(func(op faulty.Op) error {
		if op.Kind == "read" && op.Len > 1000 && op.Len <= readMost {
			failed++
			return fault
		}
		return nil
	})
	check("if only single lines can be read", damaged)
	if failed != combinedReads {
		t.Errorf("%d reads of several lines have failed, want %d", failed, combinedReads)
	}
	d.Before(func(op faulty.Op) error {
		if op.Kind == "read" && strings.HasSuffix(op.Name, ".jsonl") {
			return fault
		}
		return nil
	})
	if lines, err := read(asof.Query{}); err != nil || len(lines) == 0 ||
		slices.ContainsFunc(lines, func(l asof.Line) bool { return !l.Damaged && !l.Deleted }) {
		t.Errorf("if nothing can be read, not all of %d lines are damaged: %v", len(lines), err)
	}
	fault = syscall.ENOMEM
	if _, err := read(asof.Query{}); !errors.Is(err, fault) {
		t.Errorf("after a passing error: %v", err)
	}
	d.Before(nil)
}
