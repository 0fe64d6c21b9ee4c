package jsonstore

import (
	"errors"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

// oldLines returns lines of some keys, of each hour since a time, until now.
func oldLines(since, now time.Time) (lines []store.OldLine) {
	for key := range 5 {
		for at := since; at.Before(now); at = at.Add(time.Hour) {
			l := store.OldLine{Until: at.Add(time.Hour), Key: fmt.Sprint("key", key),
				Version: record.At(at), Value: []byte(strings.Repeat("v", 50)), Size: 50}
			if l.Until.After(now) {
				l.Until = time.Time{}
			}
			lines = append(lines, l)
		}
	}
	return lines
}

func sequence(lines []store.OldLine, err error) iter.Seq2[store.OldLine, error] {
	return func(yield func(store.OldLine, error) bool) {
		for _, l := range lines {
			if !yield(l, nil) {
				return
			}
		}
		if err != nil {
			yield(store.OldLine{}, err)
		}
	}
}

// told returns what a store tells of the past to who knows when copies were made.
func told(t *testing.T, s *Store, from, made time.Time) (all []asof.Line) {
	t.Helper()
	q := asof.Query{From: record.At(from), To: record.Version{HLC: math.MaxUint64}, Values: true,
		Most: 100}
	for {
		lines, next, err := s.Past(t.Context(), q, func(int) store.Counts {
			return store.Counts{Copied: made}
		})
		if err != nil {
			t.Fatal(err)
		}
		if all = append(all, lines...); next == nil {
			return all
		}
		q.After = *next
	}
}

// Copies are there for who knows their time, also after a restart. They get older as the node's own
// files do.
func TestCopiesTellThePast(t *testing.T) {
	clock, d, o := newTestClock(), faulty.New(), small()
	o.Now, o.HistoryBytes, o.HistoryBegan = clock.now, 1<<30, clock.Time
	s := mustOpen(t, d, o)
	overwrite(t, s, 1)
	since := clock.AddDate(0, 0, -6)
	clock.Time = clock.Add(time.Hour)
	lines := oldLines(since, clock.Time)
	made, err := s.KeepPast(t.Context(), since, func(yield func(store.OldLine, error) bool) {
		for i, l := range lines {
			if i == 500 {
				if err := s.Compact(t.Context()); err != nil || len(indexFiles(d)) > 0 {
					t.Errorf("%q list the keys of files that aren't complete (%v)", indexFiles(d), err)
				}
			}
			if !yield(l, nil) {
				return
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	for day := range 8 {
		since := s.Stats().PastSince
		if oldest := clock.AddDate(0, 0, -7); day > 1 && (since.After(oldest) ||
			since.Before(oldest.AddDate(0, 0, -2))) {
			t.Errorf("on day %d, the past is known since %v, want about %v", day, since, oldest)
		}
		for _, s := range []*Store{s, mustOpen(t, d.PowerCut(faulty.KeepNone, nil), o)} {
			if len(told(t, s, since, time.Time{})) > 1 {
				t.Error("copies count for slots that don't know of them")
			}
			want := slices.DeleteFunc(slices.Clone(lines), func(l store.OldLine) bool {
				return !l.Until.IsZero() && !l.Until.After(since)
			})
			got := slices.DeleteFunc(told(t, s, since, made), func(l asof.Line) bool { return l.Key == "k" })
			if len(got) != len(want) || (len(got) == 0 && day < 7) {
				t.Fatalf("on day %d, there are %d lines, want %d", day, len(got), len(want))
			}
			for i := range got {
				if fmt.Sprint(got[i]) != fmt.Sprint(want[i].Line) {
					t.Fatalf("on day %d, there is %v, want %v", day, got[i], want[i].Line)
				}
			}
		}
		clock.Time = clock.AddDate(0, 0, 1)
		s.archive.Trim()
	}
}

// Whatever stops the copying, nothing is left of it, and the node's own past stays.
func TestCopiesAreWholeOrGone(t *testing.T) {
	tier.CI(t)
	clock, cuts := newTestClock(), 0
	lines := oldLines(clock.AddDate(0, 0, -6), clock.Time)
	broken := errors.New("others don't answer")
	for name, problem := range map[string]error{"": nil, "lines": broken, "disk": syscall.ENOSPC} {
		d, o := faulty.New(), small()
		o.Now, o.HistoryBytes, o.HistoryBegan = clock.now, 1<<30, clock.Time
		s := mustOpen(t, d, o)
		overwrite(t, s, 100)
		own, writes := pastFiles(d), 0
		d.Before(func(op faulty.Op) error {
			if op.Kind == "write" && strings.HasPrefix(op.Name, pastPrefix) {
				if writes++; name == "disk" && writes == 20 {
					return problem
				}
			}
			if op.Changes() && !strings.HasSuffix(op.Name, historyFile) {
				cut := d.PowerCut(faulty.KeepTorn, rand.New(rand.NewPCG(uint64(cuts), 1)))
				if cuts++; len(told(t, mustOpen(t, cut, o), clock.Time, time.Time{})) == 0 {
					t.Fatalf("a power cut before %s %s loses the past", op.Kind, op.Name)
				}
				for _, left := range pastFiles(cut) {
					if strings.HasSuffix(left, ".tmp") {
						t.Errorf("%s is left after a power cut", left)
					}
				}
			}
			return nil
		})
		text := sequence(lines, nil)
		if name == "lines" {
			text = sequence(lines, problem)
		}
		_, err := s.KeepPast(t.Context(), clock.AddDate(0, 0, -6), text)
		d.Before(nil)
		if !errors.Is(err, problem) {
			t.Errorf("KeepPast with an error of %q: %v, want %v", name, err, problem)
		}
		left := pastFiles(d)
		if got := len(left) > len(own); got != (problem == nil) {
			t.Errorf("after an error of %q there are %q", name, left)
		}
		if size := bytesOfPast(d); s.Stats().PastBytes != size {
			t.Errorf("Stats says %d bytes, want %d", s.Stats().PastBytes, size)
		}
	}
	if cuts < 100 {
		t.Errorf("%d power cuts show nothing", cuts)
	}
}

// Copies may take as much room as the node's own old files. If there is too little, the oldest of
// all go, also while others come.
func TestCopiesKeepToTheirSize(t *testing.T) {
	clock, d, o := newTestClock(), faulty.New(), small()
	o.Now, o.HistoryBytes, o.HistoryBegan = clock.now, 80<<10, clock.Time
	s := mustOpen(t, d, o)
	overwrite(t, s, 100)
	own := pastFiles(d)
	clock.Time = clock.Add(time.Hour)
	since := clock.AddDate(0, 0, -6)
	lines := oldLines(since, clock.Time)
	made, err := s.KeepPast(t.Context(), since, sequence(lines, nil))
	if err != nil {
		t.Fatal(err)
	}
	left := s.Stats()
	if left.PastBytes > o.HistoryBytes || left.PastBytes < o.HistoryBytes/2 ||
		!left.PastSince.After(since.AddDate(0, 0, 1)) || left.PastSince.After(clock.AddDate(0, 0, -1)) {
		t.Errorf("of %d bytes, there are %d since %v", o.HistoryBytes, left.PastBytes, left.PastSince)
	}
	for _, name := range own {
		if d.Bytes(name) == nil {
			t.Errorf("%s is gone, and older copies are left", name)
		}
	}
	if len(told(t, s, left.PastSince, made)) == 0 {
		t.Error("no copies are left")
	}
}

// A value that is damaged everywhere is a damaged one here, too.
func TestCopiesOfDamage(t *testing.T) {
	s := mustOpen(t, faulty.New(), small())
	since := time.Now().Add(-time.Hour)
	lines := []store.OldLine{
		{Key: "k", Version: record.At(since.Add(1e9)), Value: []byte("one"), Size: 3},
		{Key: "k", Version: record.At(since.Add(2e9)), Damaged: true, Size: 3},
		{Key: "k", Version: record.At(since.Add(3e9)), Deleted: true},
	}
	made, err := s.KeepPast(t.Context(), since, sequence(lines, nil))
	if err != nil {
		t.Fatal(err)
	}
	got := told(t, s, since, made)
	if len(got) != 3 || got[0].Damaged || !got[1].Damaged || !got[2].Deleted {
		t.Errorf("there is %+v", got)
	}
}
