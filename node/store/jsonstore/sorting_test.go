package jsonstore

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

const scatteredKeys = 4000

func scatteredKey(i int) string   { return fmt.Sprintf("s/%05d", i) }
func scatteredValue(i int) string { return fmt.Sprintf("value %05d%1000s", i, "") }

// newScatteredStore returns a store with two sealed segments, whose keys were written in random order.
func newScatteredStore(t *testing.T, change func(*Options)) *quietStore {
	q := newQuietStore(t, func(o *Options) {
		o.SegmentBytes = 2 << 20
		change(o)
	})
	for some := range slices.Chunk(rand.New(rand.NewPCG(1, 2)).Perm(scatteredKeys), 500) {
		var b store.Batch
		for _, i := range some {
			b.Records = append(b.Records, record.Record{Key: scatteredKey(i), Version: record.At(time.Now()),
				Value: []byte(scatteredValue(i))})
		}
		q.apply(b)
	}
	q.put("last", "begins the third segment")
	return q
}

// scanScattered reads the keys in pages, checks the values that it gets, and counts the bytes read from segments.
func (q *quietStore) scanScattered(query asof.Query) (values int, read int64) {
	q.t.Helper()
	var counted atomic.Int64
	now := record.At(time.Now())
	query.Prefix, query.From, query.To, query.Values, query.Most = "s/", now, now, true, 200
	q.files.Before(func(op faulty.Op) error {
		if op.Kind == "read" && strings.HasPrefix(op.Name, "segment-") {
			counted.Add(int64(op.Len))
		}
		return nil
	})
	defer q.files.Before(nil)
	for i := 0; i < scatteredKeys; {
		lines, _, err := q.Past(q.t.Context(), query, func(int) store.Counts { return store.Counts{} })
		if err != nil || len(lines) != query.Most {
			q.t.Fatalf("%d lines after %d, %v", len(lines), i, err)
		}
		for _, l := range lines {
			if l.Key != scatteredKey(i) || (!l.OmitsValue() && string(l.Value) != scatteredValue(i)) {
				q.t.Fatalf("line %d has %s = %.20q", i, l.Key, l.Value)
			}
			values += min(len(l.Value), 1)
			query.After = query.Place(l)
			i++
		}
	}
	return values, counted.Load()
}

func (q *quietStore) wantSorted(want int) {
	q.t.Helper()
	got := 0
	for _, seg := range q.sealed() {
		if seg.sorted {
			got++
		}
	}
	if got != want {
		q.t.Fatalf("%d of %d sealed segments are sorted, want %d", got, len(q.sealed()), want)
	}
}

func TestSegmentsAreSortedOnce(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		q := newScatteredStore(t, func(*Options) {})
		size := q.Stats().DiskBytes
		if _, read := q.scanScattered(asof.Query{}); read < 5*size {
			t.Fatalf("a scan reads only %d bytes of %d before the sorting, so this test shows nothing", read, size)
		}
		q.pass(3 * sortInterval)
		q.wantSorted(2)
		if values, read := q.scanScattered(asof.Query{}); values != scatteredKeys || read > size {
			t.Errorf("a scan gets %d values, and reads %d bytes of %d", values, read, size)
		}
		if files := q.archive.Files(); len(files) > 0 {
			t.Errorf("the sorting has added %v to history", files)
		}
		var versionsOnly asof.Query
		versionsOnly.ShareValues(asof.Slots{})
		if values, read := q.scanScattered(versionsOnly); values > 0 || read > 0 {
			t.Errorf("a node that sends no values gets %d of them, and reads %d bytes", values, read)
		}

		before := q.segments.idents()
		q.crash(q.options)
		q.pass(3 * sortInterval)
		if !maps.Equal(before, q.segments.idents()) {
			t.Error("sorted segments were written again after a restart")
		}
		q.scanScattered(asof.Query{})
	})
}

func TestSortingKeepsOldValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newScatteredStore(t, func(*Options) {})
		then := time.Now()
		q.put(scatteredKey(7), "new")
		q.pass(3 * sortInterval)
		q.wantSorted(2)
		q.wantHistory(scatteredKey(7), then, scatteredValue(7))
		if files := q.archive.Files(); len(files) != 1 || files[0].Size > 2000 {
			t.Errorf("history has %+v, want one old value", files)
		}
	})
}

func TestSortingWaitsForRoomAndForTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var inDoubt atomic.Bool
		inDoubt.Store(true)
		q := newScatteredStore(t, func(o *Options) { o.ClockInDoubt = inDoubt.Load })
		q.pass(3*sortInterval + time.Second)
		q.wantSorted(0)
		q.files.Resize(8 << 20)
		inDoubt.Store(false)
		q.pass(3 * sortInterval)
		q.wantSorted(0)
		q.files.Resize(1 << 30)
		q.pass(3 * sortInterval)
		q.wantSorted(2)
	})
}

// The copier reads each live line twice, and must not trust the second read.
func TestALineThatGoesBadDuringItsCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newScatteredStore(t, func(o *Options) { o.Manual = true })
		name, flipped := q.sealed()[0].name(), false
		at := int64(bytes.Index(q.files.Bytes(name), []byte("value of key7")))
		var read int64
		q.files.Before(func(op faulty.Op) error {
			if op.Kind == "read" && op.Name == name && !flipped {
				read += int64(op.Len)
				flipped = read > q.sealed()[0].size.Load()
				if flipped {
					q.files.Flip(name, at, 1)
				}
			}
			return nil
		})
		written, err := q.sortNext(t.Context(), q.activeNumber())
		if !flipped || written > 0 || err != nil {
			t.Fatalf("flipped: %v; the sorting wrote %d bytes, %v", flipped, written, err)
		}
		q.wantSorted(0)
	})
}

func TestReadAheadReadsOnlyTheNewestUnsortedSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newScatteredStore(t, func(*Options) {})
		readAhead := func() (bytes int64, reads int) {
			q.files.Before(func(op faulty.Op) error {
				if op.Kind == "read" {
					bytes, reads = bytes+int64(op.Len), reads+1
				}
				return nil
			})
			defer q.files.Before(nil)
			q.ReadAhead(t.Context())
			return bytes, reads
		}
		if bytes, reads := readAhead(); bytes != readAheadSegments*q.options.SegmentBytes || reads > 20 {
			t.Errorf("of three unsorted segments, it has read %d bytes in %d reads", bytes, reads)
		}
		q.pass(3 * sortInterval)
		q.wantSorted(2)
		if bytes, _ := readAhead(); bytes != q.active.size.Load() {
			t.Errorf("it has read %d bytes, and the active segment has %d", bytes, q.active.size.Load())
		}
	})
}
