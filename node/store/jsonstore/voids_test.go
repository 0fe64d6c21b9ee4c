package jsonstore

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// format6Sample is the second segment of a store with the options of small, after amendedBatches.
const format6Sample = "testdata/format6.jsonl"

func valueAt(minute int, value string) record.Record {
	return record.Record{Key: "k", Version: at(minute), Value: []byte(value)}
}

func amendedBatches() []store.Batch {
	void := func(minute int) store.Void {
		return store.Void{Key: "k", Version: at(minute), ReplacedBy: at(9)}
	}
	return []store.Batch{
		{Voids: []store.Void{void(1)}, Records: []record.Record{valueAt(1, "loser")}},
		{Records: []record.Record{{Key: "k", Version: at(2), Deleted: true}}},
		{Records: []record.Record{valueAt(9, "current")}},
		{Old: []record.Record{valueAt(3, "overtaken")}},
		{Voids: []store.Void{void(2), void(4)}},
	}
}

const amendedHistory = "1=void 2=void 3=overtaken 4=void 9=current"

// historyOfK returns the lines of the key k, each as its minute, its value and its expiry.
func historyOfK(t *testing.T, s *Store, counts store.Counts) string {
	t.Helper()
	lines, _, err := s.Past(t.Context(), asof.Query{Key: "k", To: asof.Never, Values: true, Most: 100},
		func(int) store.Counts { return counts })
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, l := range lines {
		switch {
		case l.Void:
			l.Value = []byte("void")
		case l.Expires != 0:
			l.Value = fmt.Appendf(l.Value, "/%d", l.Expires)
		}
		all = append(all, fmt.Sprintf("%d=%s", l.Version.HLC, l.Value))
	}
	return strings.Join(all, " ")
}

func wantAmended(t *testing.T, s *Store, when string) {
	t.Helper()
	if rec, _, err := s.Get("k"); err != nil || string(rec.Value) != "current" {
		t.Errorf("%s: Get = %+v, %v", when, rec, err)
	}
	if got := historyOfK(t, s, store.Counts{}); got != amendedHistory {
		t.Errorf("%s: history has %q, want %q", when, got, amendedHistory)
	}
}

func TestVoidsAndOldLinesAreOnlyInHistory(t *testing.T) {
	d, o := faulty.New(), small()
	o.Now, o.HistoryBytes = newTestClock().now, 1<<30
	s := mustOpen(t, d, o)
	for _, b := range amendedBatches() {
		if err := s.Apply(b); err != nil {
			t.Fatal(err)
		}
	}
	wantAmended(t, s, "at once")
	if s.active.format != jsonl.Format {
		t.Errorf("the lines are in a segment of format %d", s.active.format)
	}
	s = mustOpen(t, d.PowerCut(faulty.KeepNone, rand.New(rand.NewPCG(1, 1))), o)
	wantAmended(t, s, "after a power cut")
	amended := s.active
	if err := errors.Join(s.sealIfActive(t.Context(), amended), s.compactRun(t.Context(), []*segment{amended})); err != nil {
		t.Fatal(err)
	}
	wantAmended(t, s, "after a compaction")
	if err := s.Compact(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantAmended(t, s, "with version indexes")
}

func TestASegmentOfFormat6OpensWhole(t *testing.T) {
	d, o := faulty.New(), small()
	o.Now, o.HistoryBytes = newTestClock().now, 1<<30
	s := mustOpen(t, d, o)
	if err := s.sealIfActive(t.Context(), s.active); err != nil { // the sample is the second segment
		t.Fatal(err)
	}
	sample, err := os.ReadFile(format6Sample)
	if err != nil {
		t.Fatal(err)
	}
	d = d.Clone()
	d.Put(s.active.name(), sample)
	wantAmended(t, mustOpen(t, d, o), "the sample")
}

func TestABackfillKeepsVoidsInTheNewestFormat(t *testing.T) {
	clock, d, o := newTestClock(), faulty.New(), small()
	o.Now, o.HistoryBytes, o.HistoryBegan = clock.now, 1<<30, clock.Time
	s := mustOpen(t, d, o)
	made, err := s.KeepPast(t.Context(), clock.AddDate(0, 0, -1), sequence([]store.OldLine{
		{Key: "k", Version: at(1), Value: []byte("old")},
		{Key: "k", Version: at(2), Deleted: true, Void: true},
	}, nil))
	if got := historyOfK(t, s, store.Counts{Copied: made}); err != nil || got != "1=old 2=void" {
		t.Errorf("KeepPast = %v, and history has %q", err, got)
	}
	for _, name := range d.Names() {
		if text := d.Bytes(name); bytes.Contains(text, []byte(`"void"`)) && !bytes.Contains(text, []byte(`"format":6`)) {
			t.Errorf("%s has a void, and an earlier format", name)
		}
	}
}

func TestARenewalDoesNotStandForItsOrigin(t *testing.T) {
	o := small()
	o.Now, o.HistoryBytes = newTestClock().now, 1<<30
	s := mustOpen(t, faulty.New(), o)
	renewal, rewrite := valueAt(2, "renewed"), valueAt(4, "rewritten")
	renewal.Origin, renewal.Expires, rewrite.Origin = at(1), 600, at(3)
	for _, rec := range []record.Record{renewal, rewrite} {
		if err := s.Apply(store.Batch{Records: []record.Record{rec}}); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := historyOfK(t, s, store.Counts{}), "2=renewed/600 3=rewritten 4=rewritten"; got != want {
		t.Errorf("history has %q, want %q", got, want)
	}
}

func TestALoserDoesNotMakeAValueShortLived(t *testing.T) {
	s := mustOpen(t, faulty.New(), small())
	line := func(minute int) indexedLine {
		return indexedLine{version: at(minute), written: at(minute), isLarge: true}
	}
	void := indexedLine{version: at(2), written: at(2), isDeleted: true, isVoid: true}
	if got := s.shortLived("k", []indexedLine{line(1), line(2)}); len(got) != 1 {
		t.Errorf("before a later value, the short-lived lines are %v", got)
	}
	if got := s.shortLived("k", []indexedLine{line(1), line(2), void}); len(got) != 0 {
		t.Errorf("before a loser, the short-lived lines are %v", got)
	}
}
