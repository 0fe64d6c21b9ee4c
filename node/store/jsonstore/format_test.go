package jsonstore

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"reflect"
	"strings"
	"syscall"
	"testing"

	"ringkv/gateway/past"
	"ringkv/gateway/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

var everyKeep = []faulty.Keep{faulty.KeepNone, faulty.KeepHalf, faulty.KeepAll, faulty.KeepTorn}

// lockFiles returns the files of format 5. It fails the test if another one has a lock.
func lockFiles(t *testing.T, d *faulty.Disk) (names []string) {
	t.Helper()
	for _, name := range d.Names() {
		switch text := d.Bytes(name); {
		case !strings.HasSuffix(name, ".jsonl"):
		case bytes.HasPrefix(text, []byte(`{"ringkv":"segment","format":5,`)):
			names = append(names, name)
		case bytes.Contains(text, []byte(`,"lock":{"index":`)):
			t.Fatalf("%s has a lock, and isn't of format 5", name)
		}
	}
	return names
}

// play runs a script, and returns its runner with the store open.
func play(t *testing.T, d *faulty.Disk, o Options, steps int) *runner {
	t.Helper()
	r := newRunner(d, o)
	for _, s := range script(rand.New(rand.NewPCG(1, 7)), steps) {
		if err := r.do(s); err != nil {
			t.Fatalf("step %+v: %v", s, err)
		}
	}
	return r
}

func lockBatch() store.Batch {
	return store.Batch{Records: []record.Record{{Key: scriptKey(1), Version: record.Version{HLC: 1 << 30},
		Value: []byte("leader"), Lock: &record.Lock{Session: "s", Index: 1}}}}
}

// Wherever the power fails, a store that has the batch is upgraded.
func TestUpgradeSurvivesPowerCuts(t *testing.T) {
	rng, d := rand.New(rand.NewPCG(1, 8)), faulty.New()
	r := play(t, d, small(), 20)
	if files := lockFiles(t, d); len(files) > 0 || r.store.Upgraded() {
		t.Fatalf("before the first lock, %q are of format 5", files)
	}
	outcomes := map[string]bool{}
	cut := func(op faulty.Op) error {
		for _, left := range append(powerCuts(d, rng), d.Clone()) {
			why := fmt.Sprintf("crash before operation %d (%s %s)", op.N, op.Kind, op.Name)
			s := mustOpen(t, left, r.options)
			held := wantOneOf(t, s, r.possible(), why)
			if files := lockFiles(t, left); s.Upgraded() != (len(files) > 0) {
				t.Fatalf("%s: Upgraded() = %v, and %q are of format 5", why, s.Upgraded(), files)
			}
			outcomes[fmt.Sprint(s.Upgraded(), held.records[scriptKey(1)].Holder())] = true
		}
		return nil
	}
	d.Before(cut)
	if err := errors.Join(r.do(step{batch: lockBatch()}), cut(faulty.Op{})); err != nil {
		t.Fatal(err)
	}
	if want := map[string]bool{"false": true, "true": true, "trues": true}; !maps.Equal(outcomes, want) {
		t.Errorf("the crashes leave %v, want %v", outcomes, want)
	}
}

func powerCuts(d *faulty.Disk, rng *rand.Rand) (left []*faulty.Disk) {
	for _, keep := range everyKeep {
		left = append(left, d.PowerCut(keep, rng))
	}
	return left
}

func TestAFullDiskPutsTheUpgradeOff(t *testing.T) {
	d := faulty.New()
	r := play(t, d, small(), 5)
	active := r.store.active.name()
	d.Before(func(op faulty.Op) error {
		if op.Kind == "write" && op.Name == active { // the seal
			return syscall.ENOSPC
		}
		return nil
	})
	if err := r.store.Apply(lockBatch()); !errors.Is(err, store.ErrFull) || r.store.Upgraded() {
		t.Fatalf("Apply = %v, and Upgraded() = %v", err, r.store.Upgraded())
	}
	d.Before(nil)
	if err := r.store.Apply(lockBatch()); err != nil || len(lockFiles(t, d)) != 1 {
		t.Fatalf("Apply = %v, and %q are of format 5", err, lockFiles(t, d))
	}
}

// unlocked returns the content without its locks.
func (c content) unlocked() content {
	next := c.with(store.Batch{})
	for _, records := range []map[string]record.Record{next.records, next.forgotten} {
		for key, r := range records {
			r.Lock = nil
			records[key] = r
		}
	}
	return next
}

// Wherever the power fails, the store opens with and without NoLocks, and has lost only locks.
func TestDowngradeSurvivesPowerCuts(t *testing.T) {
	rng, d, o := rand.New(rand.NewPCG(1, 9)), faulty.New(), small()
	o.HistoryBytes = 1 << 30
	r := play(t, d, o, 100)
	if err := errors.Join(r.do(step{do: "compact"}), r.do(step{batch: lockBatch()})); err != nil {
		t.Fatal(err)
	}
	before := r.store.Stats().PastSince
	if err := r.store.Close(); err != nil {
		t.Fatal(err)
	}
	if files := lockFiles(t, d); len(files) < 4 || !strings.HasPrefix(files[0], pastPrefix) {
		t.Fatalf("only %q are of format 5, want history and several segments", files)
	}
	back, want := o, r.acked.unlocked()
	back.NoLocks = true
	check := func(d *faulty.Disk, why string) {
		s := mustOpen(t, d, back)
		wantOneOf(t, s, []content{want}, why)
		if files := lockFiles(t, d.PowerCut(faulty.KeepNone, nil)); len(files) > 0 || s.Upgraded() {
			t.Fatalf("%s: %q are still of format 5", why, files)
		}
		if since := s.Stats().PastSince; !since.After(before) {
			t.Fatalf("%s: history is said to be complete since %v, though files are gone", why, since)
		}
	}
	d.Before(func(op faulty.Op) error {
		if !op.Changes() {
			return nil
		}
		why := fmt.Sprintf("power cut before operation %d (%s %s)", op.N, op.Kind, op.Name)
		left := d.PowerCut(everyKeep[rng.IntN(len(everyKeep))], rng)
		plain := left.Clone()
		if s := mustOpen(t, plain, o); s.Upgraded() != (len(lockFiles(t, plain)) > 0) {
			t.Fatalf("%s: Upgraded() = %v with %q", why, s.Upgraded(), lockFiles(t, plain))
		}
		check(left, why)
		return nil
	})
	s := mustOpen(t, d, back)
	d.Before(nil)
	check(d.Clone(), "no crash")
	if err := s.Apply(lockBatch()); !errors.Is(err, errBatch) {
		t.Errorf("Apply of a lock = %v, want a refusal", err)
	}
}

// The old values in segments stay, and so do retained files unless one of them has format 5.
func TestDowngradeKeepsWhatHistoryItCan(t *testing.T) {
	d, o := faulty.New(), small()
	o.HistoryBytes = 1 << 30
	s := mustOpen(t, d, o)
	overwrite(t, s, 100)
	if err := errors.Join(s.Compact(t.Context()), s.Apply(lockBatch())); err != nil {
		t.Fatal(err)
	}
	want, since := tellsOf(t, s), s.Stats().PastSince
	o.NoLocks = true
	s = mustOpen(t, d.Clone(), o)
	if got := tellsOf(t, s); !maps.Equal(got, want) || !s.Stats().PastSince.Equal(since) {
		t.Errorf("there are %d of %d versions, since %v instead of %v", len(got), len(want),
			s.Stats().PastSince, since)
	}
}

// A damaged value stays damaged. A damaged key stops the downgrade, and costs no other key.
func TestDowngradeOfDamagedLines(t *testing.T) {
	for part, refused := range map[string]bool{"leader": false, scriptKey(1): true} {
		d, o := faulty.New(), small()
		s, b := mustOpen(t, d, o), lockBatch()
		b.Records = append(b.Records, record.Record{Key: "other", Version: record.Version{HLC: 1}})
		if err := errors.Join(s.Apply(b), s.Close()); err != nil {
			t.Fatal(err)
		}
		name := s.active.name()
		d.Put(name, bytes.Replace(d.Bytes(name), []byte(part), bytes.ToUpper([]byte(part)), 1))
		o.NoLocks = true
		if _, err := Open(d, o); refused != (err != nil) || errors.Is(err, store.ErrLost) {
			t.Fatalf("with damage in %q: Open = %v", part, err)
		}
		o.NoLocks = false
		s = mustOpen(t, d, o)
		if _, _, err := s.Get(scriptKey(1)); !errors.Is(err, store.ErrCorrupt) || s.Upgraded() != refused {
			t.Errorf("with damage in %q: Get = %v, Upgraded() = %v", part, err, s.Upgraded())
		}
		if _, ok, err := s.Get("other"); !ok || err != nil {
			t.Errorf("with damage in %q: Get of another key = %v, %v", part, ok, err)
		}
	}
}

func TestBackfillWithLocks(t *testing.T) {
	for _, noLocks := range []bool{false, true} {
		clock, d, o := newTestClock(), faulty.New(), small()
		o.Now, o.HistoryBytes, o.HistoryBegan, o.NoLocks = clock.now, 1<<30, clock.Time, noLocks
		s, since := mustOpen(t, d, o), clock.AddDate(0, 0, -1)
		lines, want := oldLines(since, clock.Time), &record.Lock{Session: "s", Index: 3, Delete: true,
			Delay: 15e9, Until: 7, Pending: record.Version{HLC: 8, Writer: 1}}
		const locked = 30 // its file has other lines by then
		if lines[locked].Lock = want; noLocks {
			want = nil
		}
		made, err := s.KeepPast(t.Context(), since, sequence(lines, nil))
		if err != nil {
			t.Fatal(err)
		}
		for range 2 { // by a scan, and by version indexes
			got := told(t, s, since, made)
			if len(got) != len(lines) || !reflect.DeepEqual(got[locked].Lock, want) {
				t.Fatalf("%d of %d lines, with the lock %v, want %v", len(got), len(lines),
					got[locked].Lock, want)
			}
			if err := s.Compact(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if files := lockFiles(t, d); s.Upgraded() == noLocks || (len(files) == 0) != noLocks {
			t.Errorf("NoLocks is %v, Upgraded() = %v, and %q are of format 5", noLocks, s.Upgraded(), files)
		}
	}
}

func TestDowngradeWaitsForTransactions(t *testing.T) {
	id, later := record.Version{HLC: 8, Writer: 1}, record.Version{HLC: 9}
	for _, rec := range []record.Record{
		record.Record{Key: "k", Version: record.BallotOf(id), Deleted: true}.WithPending(id),
		{Key: record.DecisionKey(id), Version: id, Value: []byte("[]\n"), Lock: new(record.Lock)},
	} {
		d, o := faulty.New(), small()
		o.HistoryBytes = 1 << 30
		back := o
		back.NoLocks = true
		apply := func(rec record.Record) {
			s := mustOpen(t, d, o)
			if err := errors.Join(s.Apply(store.Batch{Records: []record.Record{rec}}), s.Close()); err != nil {
				t.Fatal(err)
			}
		}
		apply(rec)
		if _, err := Open(d, back); !errors.Is(err, errTransactions) || len(lockFiles(t, d)) == 0 {
			t.Fatalf("with %q unfinished, Open = %v, and %q are of format 5", rec.Key, err, lockFiles(t, d))
		}
		apply(record.Record{Key: rec.Key, Version: later, Origin: id, Deleted: true})
		q := past.Query{To: record.Version{HLC: math.MaxUint64}, Values: true, Most: 10}
		lines, _, err := mustOpen(t, d, back).Past(t.Context(), q, func(int) store.Counts { return store.Counts{} })
		if err != nil || len(lines) < 2 {
			t.Fatalf("history is %+v, %v, want both versions", lines, err)
		}
		for _, l := range lines {
			if !l.Deleted || l.Lock != nil {
				t.Errorf("history has %+v, want only plain tombstones", l)
			}
		}
	}
}

func TestBackfillOfDecisions(t *testing.T) {
	for _, noLocks := range []bool{false, true} {
		clock, o := newTestClock(), small()
		o.Now, o.HistoryBytes, o.HistoryBegan, o.NoLocks = clock.now, 1<<30, clock.Time, noLocks
		s, since := mustOpen(t, faulty.New(), o), clock.AddDate(0, 0, -1)
		lines := oldLines(since, clock.Time)[:1]
		lines[0].Key, lines[0].Lock = record.DecisionKey(lines[0].Version), new(record.Lock)
		made, err := s.KeepPast(t.Context(), since, sequence(lines, nil))
		if err != nil {
			t.Fatal(err)
		}
		got := told(t, s, since, made)
		if len(got) != 1 || got[0].Key != lines[0].Key || got[0].Deleted != noLocks ||
			(len(got[0].Value) == 0) != noLocks {
			t.Errorf("NoLocks is %v, and history has %+v", noLocks, got)
		}
	}
}
