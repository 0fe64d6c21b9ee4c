package jsonstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore/internal/retention"
)

func indexFiles(d *faulty.Disk) []string {
	return slices.DeleteFunc(d.Names(), func(name string) bool {
		return !strings.HasPrefix(name, keysPrefix)
	})
}

// Each full file has an index, which goes with it. Without a history there are none.
func TestVersionIndexesComeAndGo(t *testing.T) {
	d, o := faulty.New(), small()
	s := mustOpen(t, d, o)
	for range 10 {
		overwrite(t, s, 50)
		if err := s.Compact(t.Context()); err != nil {
			t.Fatal(err)
		}
		want := len(s.sealed()) + len(pastFiles(d))
		if got := indexFiles(d); len(got) != want || want < 2 {
			t.Fatalf("there are %q, want one for each of %d files", got, want)
		}
	}
	d.Put(retention.IndexName("0123456789abcdef"), []byte("of a file that is gone"))
	if mustOpen(t, d, o); d.Bytes(retention.IndexName("0123456789abcdef")) != nil {
		t.Error("an index stays whose file is gone")
	}
	o.History = 0
	none := mustOpen(t, d, o)
	if err := none.Compact(t.Context()); err != nil {
		t.Fatal(err)
	}
	if left := indexFiles(d); len(left) > 0 {
		t.Errorf("without a history there are %q", left)
	}
}

// Indexes wait while there is no hurry: one comes each minute. A question gets the others at once.
func TestVersionIndexesWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, o := faulty.New(), small()
		o.SegmentBytes, o.HistoryBytes, o.Manual = 4<<10, 1<<30, false
		s := mustOpen(t, d, o)
		v := record.Version{}
		fill := func(segments int) {
			for range segments {
				v.HLC++
				r := record.Record{Key: fmt.Sprint("key", v.HLC), Version: v,
					Value: make([]byte, 4<<10)}
				if err := s.Apply(store.Batch{Records: []record.Record{r}}); err != nil {
					t.Fatal(err)
				}
			}
		}
		want := func(n int) {
			t.Helper()
			if synctest.Wait(); len(indexFiles(d)) != n {
				t.Errorf("%d files have an index, want %d", len(indexFiles(d)), n)
			}
		}
		fill(11) // the last one stays open
		time.Sleep(4*indexInterval + indexInterval/2)
		want(4)
		pastOfK(t, s)
		time.Sleep(indexInterval / 2)
		want(10)
		fill(maxUnindexed + 10)
		time.Sleep(2 * indexInterval)
		if got := len(s.unindexed()); got > maxUnindexed {
			t.Errorf("%d files have no index, want %d at most", got, maxUnindexed)
		}
	})
}

// Compaction can hold maintenance for minutes after a large deletion, which is when its undo reads the history.
func TestALongCompactionWritesTheIndexesThatQueriesWant(t *testing.T) {
	for _, c := range []struct{ isQueried, isSpaceLow bool }{{true, false}, {false, false}, {true, true}} {
		var s *Store
		var unindexed []int // at the start of each run
		o := small()
		o.HistoryBytes = 1 << 30
		o.At = func(point string) {
			if point == PointCompactCopied {
				unindexed = append(unindexed, len(s.unindexed()))
			}
		}
		s = mustOpen(t, faulty.New(), o)
		s.background.indexWanted = make(chan rate.Limit, 1)
		for i := range 40 { // a part of each segment stays live, so that a run takes only a few of them
			mustApply(t, s, record.Record{Key: fmt.Sprint("live", i), Version: at(1), Value: bytes.Repeat([]byte("v"), 100)},
				record.Record{Key: "k", Version: at(i + 1), Value: bytes.Repeat([]byte("v"), 2000)})
		}
		if c.isQueried {
			pastOfK(t, s)
		}
		if c.isSpaceLow {
			s.space = func() (free, size int64) { return s.Stats().DiskBytes / (lowShare + 1), 1 << 30 }
		}
		if err := s.compact(t.Context()); err != nil || len(unindexed) < 3 {
			t.Fatalf("compaction took %d runs, and ended with %v", len(unindexed), err)
		}
		if want := c.isQueried && !c.isSpaceLow; (want && slices.Max(unindexed[1:]) > 0) || (!want && unindexed[1] == 0) {
			t.Errorf("%+v: so many files had no index during each run: %v", c, unindexed)
		}
	}
}

// After a large deletion, one run has all segments, and the undo would scan them for each of its pages.
func TestARunOfCompactionSpeedsUpWhileQueriesScan(t *testing.T) {
	tier.CI(t)
	took := func(queriesBefore, queriesDuring int) (took time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			o := small()
			o.SegmentBytes, o.HistoryBytes, o.Unpaced = 4*copySync, 1<<30, false
			s := mustOpen(t, faulty.New(), o)
			for i := range 13 {
				mustApply(t, s, record.Record{Key: "k", Version: at(i + 1), Value: bytes.Repeat([]byte("v"), copySync)})
			}
			for range queriesBefore {
				pastOfK(t, s)
			}
			var run sync.WaitGroup
			began := time.Now()
			run.Go(func() {
				if err := s.compactRun(t.Context(), s.sealed()); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
			for range queriesDuring {
				pastOfK(t, s)
			}
			run.Wait()
			took = time.Since(began)
		})
		return took
	}
	if alone, after, beside := took(0, 0), took(4, 0), took(0, 4); after != alone || beside > alone/10 {
		t.Errorf("the run takes %v alone, %v after queries, and %v beside them", alone, after, beside)
	}
}

// A client's query scans files without a version index at full speed. A backfill's leaves the CPU to requests.
func TestOnlyTheScansOfABackfillArePaced(t *testing.T) {
	tier.CI(t)
	var slots asof.Slots
	slots.Add(0)
	for name, c := range map[string]struct {
		slots    asof.Slots
		segments int
		paced    bool
	}{
		"client":                  {asof.Slots{}, 5, false},
		"backfill":                {slots, 5, true},
		"backfill, of many files": {slots, maxUnindexed, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			o := small()
			o.SegmentBytes, o.HistoryBytes = copySync, 1<<30
			s := mustOpen(t, faulty.New(), o)
			for i := range uint64(c.segments) {
				r := record.Record{Key: "k", Version: record.Version{HLC: i + 1},
					Value: bytes.Repeat([]byte("v"), 2*copySync)}
				if err := s.Apply(store.Batch{Records: []record.Record{r}}); err != nil {
					t.Fatal(err)
				}
			}
			began := time.Now()
			_, _, err := s.Past(t.Context(), asof.Query{Slots: c.slots, To: record.Version{HLC: 99}, Most: 1},
				func(int) store.Counts { return store.Counts{} })
			if took := time.Since(began); err != nil || (took > 0) != c.paced { // in fake time
				t.Errorf("%s: the query paused for %v, and ended with %v", name, took, err)
			}
		})
	}
}

// Once the store has failed, its log says so, and not each minute that no index can be written.
func TestAFailedStoreSaysSoOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, o := faulty.New(), small()
		var log bytes.Buffer
		o.Manual, o.Log = false, slog.New(slog.NewTextHandler(&log, nil))
		s := mustOpen(t, d, o)
		_ = s.fail("test it", errors.New("the disk is broken"))
		time.Sleep(10 * indexInterval)
		if synctest.Wait(); strings.Count(log.String(), "\n") != 1 {
			t.Errorf("the log says %s", &log)
		}
	})
}

// pastOfK returns what Past tells of the key k, as "1 2 3-damaged".
func pastOfK(t *testing.T, s *Store) string {
	t.Helper()
	q := asof.Query{Key: "k", To: at(99), Values: true, Most: 100}
	lines, _, err := s.Past(t.Context(), q, func(int) store.Counts { return store.Counts{} })
	if err != nil {
		t.Fatal(err)
	}
	var told []string
	for _, l := range lines {
		damaged := ""
		if l.Damaged {
			damaged = "-damaged"
		}
		told = append(told, fmt.Sprint(l.Version.HLC, damaged))
	}
	return strings.Join(told, " ")
}

// Old lines are damaged in their value or in their key, before or after the index was written.
func TestThePastKnowsOfDamage(t *testing.T) {
	for _, c := range []struct {
		what, text string
		keys       bool
		want       string
	}{
		{"a value", `"value":"2`, true, "1 2-damaged 3 4"},
		{"a value, without an index", `"value":"2`, false, "1 2-damaged 3 4"},
		{"a key", `:"k","version":"0000000000000002`, true, "1 2-damaged 3 4"},
		{"a key, without an index", `:"k","version":"0000000000000002`, false, "4"},
	} {
		t.Run(c.what, func(t *testing.T) {
			d, o := faulty.New(), small()
			o.SegmentBytes = 6 << 10
			s := mustOpen(t, d, o)
			for i := range 4 { // the last one begins a second segment
				r := record.Record{Key: "k", Version: record.Version{HLC: uint64(i + 1)},
					Value: fmt.Appendf(nil, "%d%2500d", i+1, 0)}
				if err := s.Apply(store.Batch{Records: []record.Record{r}}); err != nil {
					t.Fatal(err)
				}
			}
			if err := s.Compact(t.Context()); err != nil {
				t.Fatal(err)
			}
			old := pastFiles(d)
			if got := pastOfK(t, s); len(old) != 1 || got != "1 2 3 4" {
				t.Fatalf("there are %q, and Past tells %s", old, got)
			}
			d.Flip(old[0], int64(bytes.Index(d.Bytes(old[0]), []byte(c.text))+len(c.text)-1), 1)
			if !c.keys {
				for _, name := range indexFiles(d) {
					if err := d.Drop(name); err != nil {
						t.Fatal(err)
					}
				}
			}
			since := s.Stats().PastSince
			if got := pastOfK(t, s); got != c.want {
				t.Errorf("Past tells %s, want %s", got, c.want)
			}
			if later := s.Stats().PastSince.After(since); later != (c.want == "4") {
				t.Errorf("the past begins later: %v", later)
			}
		})
	}
}

// Past goes on while files are written, replaced and removed.
func TestThePastBesideCompaction(t *testing.T) {
	d, o := faulty.New(), small()
	s := mustOpen(t, d, o)
	overwrite(t, s, 100)
	asked := make(chan struct{})
	go func() {
		defer close(asked)
		for range 300 {
			newest := s.MaxVersion()
			q := asof.Query{Key: "k", To: at(math.MaxInt), Values: true, Most: 1000}
			lines, _, err := s.Past(t.Context(), q, func(int) store.Counts { return store.Counts{} })
			if err != nil || len(lines) == 0 || newest.After(lines[len(lines)-1].Version) {
				t.Errorf("Past tells %d lines, %v, and not %v", len(lines), err, newest)
				return
			}
			for i, l := range lines[1:] {
				if l.Version.HLC != lines[i].Version.HLC+1 || len(l.Value) != 100 {
					t.Errorf("%d bytes at %v come after %v", len(l.Value), l.Version,
						lines[i].Version)
				}
			}
		}
	}()
	for {
		select {
		case <-asked:
			return
		default:
			overwrite(t, s, 20)
		}
	}
}

// A line of a segment is damaged, and nobody knows of which key. Past says so until compaction has
// written the rest again.
func TestThePastKnowsOfDamagedSegments(t *testing.T) {
	d := faulty.New()
	s := mustOpen(t, d, small())
	overwrite(t, s, 3)
	text := []byte(`:"k","version":"0000000000000002`)
	d.Flip(s.active.name(), int64(bytes.Index(d.Bytes(s.active.name()), text)+len(text)-1), 1)
	q := asof.Query{To: at(99), Most: 10}
	never := func(int) store.Counts { return store.Counts{} }
	if lines, _, err := s.Past(t.Context(), q, never); !errors.Is(err, store.ErrCorrupt) {
		t.Fatalf("Past tells %d lines, %v, want %v", len(lines), err, store.ErrCorrupt)
	}
	since := s.Stats().PastSince
	overwrite(t, s, 10)
	lines, _, err := s.Past(t.Context(), q, never)
	if err != nil || len(lines) == 0 || !s.Stats().PastSince.After(since) {
		t.Errorf("after compaction, Past tells %d lines since %v, %v", len(lines),
			s.Stats().PastSince, err)
	}
}

// Each file has an index however small the limit of history is, and the indexes of segments leave all of it to old
// values. Compaction ends.
func TestTheIndexesOfSegmentsAreNoHistory(t *testing.T) {
	for _, size := range []int{1, 100} {
		for limit := int64(5 << 9); limit <= 24<<10; limit += 5 << 9 {
			d, o := faulty.New(), small()
			o.SegmentBytes, o.HistoryBytes = 8<<10, limit
			s := mustOpen(t, d, o)
			for i := range 1000 {
				r := record.Record{Key: fmt.Sprint("key", i), Value: make([]byte, size),
					Version: record.Version{HLC: uint64(i + 1)}}
				if err := s.Apply(store.Batch{Records: []record.Record{r}}); err != nil {
					t.Fatal(err)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			err := s.Compact(ctx)
			cancel()
			if err != nil {
				t.Fatalf("with %d bytes, Compact doesn't end: %v", limit, err)
			}
			overwrite(t, s, 200)
			if got := bytesOfPast(d); got > limit || (limit > 10<<10 && got == 0) || len(s.unindexed()) > 0 {
				t.Errorf("values of %d bytes: history takes %d of %d bytes, and %d files have no index",
					size, got, limit, len(s.unindexed()))
			}
		}
	}
}

// A replica without the key promises a ballot, and then gets an earlier version by a repair.
func TestPromisesHideNoLaterLine(t *testing.T) {
	v := func(n uint64) record.Version { return record.Version{HLC: n, Writer: 9} }
	for _, between := range []int{0, 100} { // then the lines lie in two files
		s := mustOpen(t, faulty.New(), small())
		for _, r := range []record.Record{{Key: "k", Ballot: v(7)},
			{Key: "k", Version: v(6), Ballot: v(7), Value: []byte("six")}} {
			if err := s.Apply(store.Batch{Records: []record.Record{r}}); err != nil {
				t.Fatal(err)
			}
			for i := range between {
				other := record.Record{Key: fmt.Sprint("other", i), Version: v(uint64(i + 1))}
				if err := s.Apply(store.Batch{Records: []record.Record{other}}); err != nil {
					t.Fatal(err)
				}
			}
			if err := s.Compact(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		q := asof.Query{Key: "k", From: at(10), To: at(10), Values: true, Most: 1}
		lines, _, err := s.Past(t.Context(), q, func(int) store.Counts { return store.Counts{} })
		if err != nil || len(lines) != 1 || string(lines[0].Value) != "six" {
			t.Errorf("%d lines between: k was %+v, %v, want six", between, lines, err)
		}
	}
}

// A page of a key's log costs a few reads of each file, wherever it begins, and however many
// versions come after it.
func TestLogsOfOneKeyCostLittle(t *testing.T) {
	d, o := faulty.New(), small()
	o.SegmentBytes, o.HistoryBytes = 100<<10, 1<<30
	s := mustOpen(t, d, o)
	const most, batches = 10, 100
	for i := range batches {
		b := store.Batch{}
		for k := range 100 {
			b.Records = append(b.Records, record.Record{Key: "k", Version: at(100*i + k + 1)})
		}
		if err := s.Apply(b); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Compact(t.Context()); err != nil {
		t.Fatal(err)
	}
	reads, files := 0, len(s.sources())
	d.Before(func(op faulty.Op) error {
		if op.Kind == "read" {
			reads++
		}
		return nil
	})
	for _, after := range []int{0, 20 * batches, 90 * batches} {
		q := asof.Query{Key: "k", To: at(math.MaxInt), Most: most,
			After: asof.Place{Key: "k", Version: at(after)}}
		reads = 0
		lines, _, err := s.Past(t.Context(), q, func(int) store.Counts { return store.Counts{} })
		if err != nil || len(lines) != most || lines[0].Version != at(after+1) {
			t.Fatalf("after %d: %d lines, %v", after, len(lines), err)
		}
		if reads > 6*files {
			t.Errorf("after %d, %d lines take %d reads of %d files", after, most, reads, files)
		}
	}
}

// A gateway gives up the slowest of three nodes. If that began again each time, it would stay slow.
func TestWhatWasReadForSomebodyWhoGaveUpIsKept(t *testing.T) {
	d := faulty.New()
	s := mustOpen(t, d, small())
	for i := range 10 {
		b := store.Batch{Records: []record.Record{{Key: "k", Version: at(i + 1)}}}
		if err := s.Apply(b); err != nil {
			t.Fatal(err)
		}
	}
	ctx, giveUp := context.WithCancel(t.Context())
	reads := 0
	d.Before(func(op faulty.Op) error {
		if op.Kind == "read" {
			reads++
			giveUp()
		}
		return nil
	})
	q := asof.Query{Key: "k", To: at(math.MaxInt), Most: 100}
	none := func(int) store.Counts { return store.Counts{} }
	if _, _, err := s.Past(ctx, q, none); !errors.Is(err, context.Canceled) || reads == 0 {
		t.Fatalf("after %d reads: %v, want an end before the answer", reads, err)
	}
	reads = 0
	if lines, _, err := s.Past(t.Context(), q, none); err != nil || len(lines) != 10 || reads > 0 {
		t.Errorf("the next one gets %d lines after %d reads, %v, want 10 after none",
			len(lines), reads, err)
	}
}
