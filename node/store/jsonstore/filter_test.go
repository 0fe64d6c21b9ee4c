package jsonstore

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore/internal/jsonl"
	"ringkv/node/store/jsonstore/internal/retention"
	"ringkv/node/store/jsonstore/internal/versionindex"
)

// allLines returns the lines of all pages, and how many pages there are.
func allLines(t *testing.T, s *Store, q asof.Query) (all []asof.Line, pages int) {
	t.Helper()
	for {
		lines, next, err := s.Past(t.Context(), q, func(int) store.Counts { return store.Counts{} })
		if err != nil || (next != nil && next.Compare(q.After) <= 0) {
			t.Fatalf("Past after %v goes on at %v: %v", q.After, next, err)
		}
		if all, pages = append(all, lines...), pages+1; next == nil {
			return all, pages
		}
		q.After = *next
	}
}

func mustApply(t *testing.T, s *Store, records ...record.Record) {
	t.Helper()
	if err := s.Apply(store.Batch{Records: records}); err != nil {
		t.Fatal(err)
	}
}

func mustCompact(t *testing.T, s *Store) {
	t.Helper()
	if err := s.Compact(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func samePlace(a, b asof.Line) bool { return a.Key == b.Key && a.Version == b.Version }

// A filtered answer has all lines of the keys that the filter selects, as the unfiltered one does.
func TestFiltersSelectWholeKeys(t *testing.T) {
	tier.CI(t)
	rng, o := rand.New(rand.NewPCG(4, 4)), small()
	o.SegmentBytes, o.HistoryBytes = 64<<10, 1<<30
	s := mustOpen(t, faulty.New(), o)
	for now := 1; now <= 3000; now++ {
		r := record.Record{Key: fmt.Sprint("key", rng.IntN(1+rng.IntN(2000))), Version: at(now)}
		switch h, _ := s.Head(r.Key); rng.IntN(10) {
		case 0:
			r.Deleted = true
		case 1:
			r.Origin = h.Version
		case 2:
			r.Version, r.Ballot = h.Version, at(now)
		}
		if mustApply(t, s, r); now%100 != 0 {
			continue
		}
		if rng.IntN(3) == 0 {
			mustCompact(t, s)
		}
		q := asof.Query{Prefix: "key1"[:3+rng.IntN(2)], From: at(now - rng.IntN(1+rng.IntN(now))),
			To: at(now - rng.IntN(2)*5), Most: 1 << 20}
		q.To = record.Later(q.To, q.From)
		whole, _ := allLines(t, s, q)
		selectors := map[asof.Filter]func(asof.Line) bool{
			asof.Changed: func(l asof.Line) bool { return l.Version.After(q.From) },
			asof.Replaced: func(l asof.Line) bool {
				h, _ := s.Head(l.Key)
				return h.Version != l.Version
			},
		}
		for _, filter := range []asof.Filter{asof.Changed, asof.Replaced} { // in one order, since each draws from rng
			selects := selectors[filter]
			selected := map[string]bool{}
			for _, l := range whole {
				selected[l.Key] = selected[l.Key] || selects(l)
			}
			omitted := func(l asof.Line) bool { return !selected[l.Key] }
			want := slices.DeleteFunc(slices.Clone(whole), omitted)
			q.Filter, q.Most = filter, 1+rng.IntN(1+rng.IntN(100))
			got, _ := allLines(t, s, q)
			if filter == asof.Replaced { // lines that no answer shows may select a key, too
				if len(got) > len(want)+len(whole)/10 {
					t.Errorf("at %d: %d of %d lines, want about %d", now, len(got), len(whole), len(want))
				}
				got = slices.DeleteFunc(got, omitted)
			}
			if !slices.EqualFunc(got, want, samePlace) {
				t.Fatalf("at %d, %s since %v: %d lines, want %d", now, filter, q.From, len(got), len(want))
			}
		}
		q.Filter, q.OnlyLater = asof.Changed, true
		later := slices.DeleteFunc(whole, func(l asof.Line) bool { return !l.Version.After(q.From) })
		if got, _ := allLines(t, s, q); !slices.EqualFunc(got, later, samePlace) {
			t.Fatalf("at %d: %d lines after %v, want %d", now, len(got), q.From, len(later))
		}
	}
}

// storeOfKeys returns a store whose one full segment has so many keys, all at version 1. The key in
// the middle has version 3 there, too.
func storeOfKeys(t *testing.T, d *faulty.Disk, keys int) *Store {
	t.Helper()
	o := small()
	o.HistoryBytes = 1 << 30
	s, records := mustOpen(t, d, o), make([]record.Record, keys)
	for i := range records {
		records[i] = record.Record{Key: fmt.Sprintf("key%06d", i), Version: at(1)}
	}
	mustApply(t, s, append(records, record.Record{Key: records[keys/2].Key, Version: at(3)})...)
	mustApply(t, s, record.Record{Key: "other", Version: at(1)})
	if _, err := s.writeVersionIndex(t.Context(), math.MaxFloat64); err != nil {
		t.Fatal(err)
	}
	return s
}

// readsForChange returns how many reads of indexes it takes to find the change of storeOfKeys.
func readsForChange(t *testing.T, d *faulty.Disk, s *Store) (reads int) {
	t.Helper()
	d.Before(func(op faulty.Op) error {
		if op.Kind == "read" && strings.HasPrefix(op.Name, keysPrefix) {
			reads++
		}
		return nil
	})
	defer d.Before(nil)
	lines, _ := allLines(t, s, asof.Query{From: at(2), To: at(9), Most: 1000, Filter: asof.Changed})
	if len(lines) != 2 || lines[0].Version != at(1) || lines[1].Version != at(3) {
		t.Fatalf("the changes are %+v, want versions 1 and 3 of one key", lines)
	}
	return reads
}

func TestOneChangeCostsTheSameAmongMoreKeys(t *testing.T) {
	few, many := faulty.New(), faulty.New()
	a := readsForChange(t, few, storeOfKeys(t, few, 2000))
	b := readsForChange(t, many, storeOfKeys(t, many, 20_000))
	if a == 0 || b > 2*a {
		t.Errorf("%d reads at ten times the keys, want at most twice %d", b, a)
	}
}

func TestTheLaterLinesCostNoReadOfAnOlderFile(t *testing.T) {
	d := faulty.New()
	s := storeOfKeys(t, d, 2000)
	readsForChange(t, d, s) // the first query also reads the bounds of the index
	mustApply(t, s, record.Record{Key: "key000007", Version: at(5)})
	reads := 0
	d.Before(func(op faulty.Op) error {
		if op.Kind == "read" && strings.HasPrefix(op.Name, keysPrefix) {
			reads++
		}
		return nil
	})
	defer d.Before(nil)
	lines, _ := allLines(t, s, asof.Query{From: at(4), To: at(9), Most: 1000, Filter: asof.Changed, OnlyLater: true})
	if len(lines) != 1 || reads != 0 {
		t.Errorf("%d lines after %d reads of an index, want 1 after none", len(lines), reads)
	}
}

// An index of 0.3 doesn't name the newest versions of its blocks. It gives the same
// answer, and is written again.
func TestOutdatedVersionIndexesAreRewritten(t *testing.T) {
	d := faulty.New()
	s := storeOfKeys(t, d, 5000)
	readsForChange(t, d, s) // the first query also reads the bounds of the index
	current, src := readsForChange(t, d, s), s.sources()[0]
	legacy := &versionindex.Builder{Legacy: true}
	if err := s.scan(t.Context(), src, 0, legacy.Add); err != nil {
		t.Fatal(err)
	}
	d.Put(retention.IndexName(src.ident), legacy.Finish())

	before := s.Stats().PastBytes
	if reads := readsForChange(t, d, s); reads < 2*current {
		t.Fatalf("%d reads with the outdated index, and %d with the current one", reads, current)
	}
	if _, err := s.writeVersionIndex(t.Context(), math.MaxFloat64); err != nil {
		t.Fatal(err)
	}
	if reads := readsForChange(t, d, s); reads != current || s.Stats().PastBytes != before {
		t.Errorf("afterwards %d reads and %d bytes, want %d and %d", reads, s.Stats().PastBytes,
			current, before)
	}
}

// A page ends after ScanLimit entries, and the key at which it ends keeps its line at From.
func TestFilteredPagesEndAtTheScanLimit(t *testing.T) {
	o := small()
	o.SegmentBytes = 1 << 30
	s, records := mustOpen(t, faulty.New(), o), make([]record.Record, versionindex.ScanLimit+100)
	for i := range records {
		records[i] = record.Record{Key: fmt.Sprintf("key%06d", i), Version: at(1)}
	}
	mustApply(t, s, records...)
	mustApply(t, s, record.Record{Key: records[versionindex.ScanLimit-1].Key, Version: at(3)},
		record.Record{Key: records[versionindex.ScanLimit+1].Key, Version: at(3)})
	lines, pages := allLines(t, s,
		asof.Query{From: at(2), To: at(9), Most: 1000, Filter: asof.Replaced})
	if len(lines) != 4 || pages != 2 {
		t.Errorf("%d lines on %d pages, want 4 on 2", len(lines), pages)
	}
}

// In a segment without an index, the first query reads the lines that it needs and no others.
// After a restart, one query reads the segment once.
func TestJournalsSpareReadingTheSegment(t *testing.T) {
	tier.CI(t)
	d, o := faulty.New(), small()
	o.SegmentBytes = 1 << 30
	s, records := mustOpen(t, d, o), make([]record.Record, 5000)
	for i := range records {
		records[i] = record.Record{Key: fmt.Sprint("key", i), Version: at(1)}
	}
	mustApply(t, s, records[0])
	allLines(t, s, asof.Query{To: at(9), Most: 1}) // the index in memory has one line
	mustApply(t, s, records[1:]...)
	changed := asof.Query{From: at(2), To: at(9), Most: 1000, Filter: asof.Changed}
	want := func(q asof.Query, lines int) {
		t.Helper()
		if got, _ := allLines(t, s, q); len(got) != lines ||
			s.active.memIndex.indexed > jsonl.MaxHeaderBytes+1000 {
			t.Fatalf("%d lines, want %d; an index was built up to byte %d", len(got), lines,
				s.active.memIndex.indexed)
		}
	}
	mustApply(t, s, record.Record{Key: "key7", Version: at(3)})
	want(changed, 2)
	want(asof.Query{Key: "key8", From: at(2), To: at(2), Most: 1}, 1)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = mustOpen(t, d, o)
	mustApply(t, s, record.Record{Key: "key9", Version: at(4)})
	want(changed, 4)
	for range len(records) / 2 {
		allLines(t, s, changed)
	}
	if s.active.memIndex.indexed == 0 {
		t.Error("after thousands of queries there is no index")
	}
}

func TestJournalsAreFreed(t *testing.T) {
	o := small()
	o.HistoryBytes = 1 << 30
	s := mustOpen(t, faulty.New(), o)
	journals := func() int {
		empty := func(seg *segment) bool { return seg.journal.isEmpty() }
		return len(slices.DeleteFunc(slices.Clone(s.segments.list()), empty))
	}
	for i := range 2 * journalSegments {
		mustApply(t, s, record.Record{Key: fmt.Sprint(i), Version: at(1),
			Value: make([]byte, o.SegmentBytes)})
	}
	if n := journals(); n != journalSegments {
		t.Errorf("%d segments have a journal, want %d", n, journalSegments)
	}
	if mustCompact(t, s); journals() != 1 {
		t.Errorf("%d segments have a journal once the full ones have indexes, want 1", journals())
	}
}
