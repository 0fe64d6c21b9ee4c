package jsonstore

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path"
	"reflect"
	"strings"
	"syscall"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// format4Sample has two directories that the store of 0.12 has written with the options of small:
//
//	versions 1 to 50 ─► a compaction ─► a lock, as version 51 ─► versions 52 to 70 ─► a start with -format 4
//
// That start rewrites the segments without their locks. "converting" was killed halfway, and "converted" wasn't.
const (
	format4Sample   = "testdata/d3cb8ad0-format4.zip"
	format4Versions = 70
)

// loadFormat4 returns a directory of format4Sample, its options, and what it holds.
func loadFormat4(t *testing.T, dir string) (*faulty.Disk, Options, content) {
	t.Helper()
	sample, err := zip.OpenReader(format4Sample)
	if err != nil {
		t.Fatal(err)
	}
	defer sample.Close()
	d, o, held := faulty.New(), small(), newContent()
	o.Now, o.HistoryBytes = newTestClock().now, 1<<30
	names, _ := fs.Glob(sample, dir+"/*") // the pattern is valid
	for _, name := range names {
		text, err := fs.ReadFile(sample, name)
		if err != nil {
			t.Fatal(err)
		}
		d.Put(path.Base(name), text)
	}
	for v := 1; v <= format4Versions; v++ {
		key := scriptKey(v % scriptKeys)
		held.records[key] = record.Record{Key: key, Version: record.Version{HLC: uint64(v)}, Value: fmt.Append(nil, "value ", v)}
	}
	return d, o, held
}

// newestFormatFiles returns the files of format 6. It fails the test if another one has a lock.
func newestFormatFiles(t *testing.T, d *faulty.Disk) (names []string) {
	t.Helper()
	for _, name := range d.Names() {
		switch text := d.Bytes(name); {
		case !strings.HasSuffix(name, ".jsonl"):
		case bytes.HasPrefix(text, []byte(`{"ringkv":"segment","format":6,`)):
			names = append(names, name)
		case bytes.Contains(text, []byte(`,"lock":{"index":`)):
			t.Fatalf("%s has a lock, and isn't of format 6", name)
		}
	}
	return names
}

func lockBatch() store.Batch {
	return store.Batch{Records: []record.Record{{Key: scriptKey(1), Version: record.Version{HLC: 1 << 30},
		Value: []byte("leader"), Lock: &record.Lock{Session: "s", Index: 1}}}}
}

func TestADirectoryOfFormat4OpensWhole(t *testing.T) {
	for _, dir := range []string{"converting", "converted"} {
		d, o, held := loadFormat4(t, dir)
		verify(t, d.Clone(), o, []content{held}, dir)
		s := mustOpen(t, d, o)
		if err := errors.Join(s.Apply(lockBatch()), s.Compact(t.Context())); err != nil {
			t.Fatal(err)
		}
		wantOneOf(t, s, []content{held.with(lockBatch())}, dir+", after a lock and a compaction")
		if versions := tellsOf(t, s); len(versions) != format4Versions+1 {
			t.Errorf("%s: history has %d versions, want %d", dir, len(versions), format4Versions+1)
		}
	}
}

// A start has to work on a full disk, so only a line that format 4 lacks begins a new segment. Wherever the power fails, no
// segment of format 4 has the lock.
func TestALockEndsASegmentOfFormat4(t *testing.T) {
	d, o, held := loadFormat4(t, "converted")
	r := &runner{disk: d, options: o, acked: held}
	plain := store.Batch{Records: []record.Record{{Key: scriptKey(2), Version: record.Version{HLC: 100}}}}
	if err := r.do(step{batch: plain}); err != nil || len(newestFormatFiles(t, d)) > 0 {
		t.Fatalf("before the first lock, Apply = %v, and %q are of format 6", err, newestFormatFiles(t, d))
	}
	rng, locked := rand.New(rand.NewPCG(1, 8)), 0
	cut := func(op faulty.Op) error {
		why := fmt.Sprintf("crash before operation %d (%s %s)", op.N, op.Kind, op.Name)
		for _, keep := range []faulty.Keep{faulty.KeepNone, faulty.KeepHalf, faulty.KeepAll, faulty.KeepTorn} {
			s := mustOpen(t, d.PowerCut(keep, rng), o)
			if wantOneOf(t, s, r.possible(), why).records[scriptKey(1)].Lock == nil {
				continue
			}
			locked++
			if s.active.format != jsonl.Format {
				t.Fatalf("%s: the store has a lock, and ends with a segment of format %d", why, s.active.format)
			}
		}
		return nil
	}
	d.Before(cut)
	if err := errors.Join(r.do(step{batch: lockBatch()}), cut(faulty.Op{})); err != nil || locked == 0 {
		t.Errorf("Apply = %v, and %d crashes leave the lock", err, locked)
	}
}

func TestAFullDiskRejectsALockAfterFormat4(t *testing.T) {
	d, o, _ := loadFormat4(t, "converted")
	s := mustOpen(t, d, o)
	active := s.active.name()
	d.Before(func(op faulty.Op) error {
		if op.Kind == "write" && op.Name == active { // the seal
			return syscall.ENOSPC
		}
		return nil
	})
	if err := s.Apply(lockBatch()); !errors.Is(err, store.ErrFull) || len(newestFormatFiles(t, d)) > 0 {
		t.Fatalf("Apply = %v, and %q are of format 6", err, newestFormatFiles(t, d))
	}
	d.Before(nil)
	if err := s.Apply(lockBatch()); err != nil || len(newestFormatFiles(t, d)) != 1 {
		t.Fatalf("Apply = %v, and %q are of format 6", err, newestFormatFiles(t, d))
	}
}

func TestALineWithCreatedEndsASegmentOfFormat5(t *testing.T) {
	d, o, _ := loadFormat4(t, "converted")
	s, b := mustOpen(t, d, o), lockBatch()
	s.active.format = 5
	if err := s.Apply(b); err != nil || s.active.format != 5 {
		t.Fatalf("Apply of a lock = %v, in a segment of format %d", err, s.active.format)
	}
	b.Records[0].Version.HLC++
	b.Records[0].Created = 2
	if err := s.Apply(b); err != nil || s.active.format != jsonl.Format {
		t.Errorf("Apply = %v, in a segment of format %d", err, s.active.format)
	}
}

func TestBackfillKeepsLocksAndDecisions(t *testing.T) {
	clock, d, o := newTestClock(), faulty.New(), small()
	o.Now, o.HistoryBytes, o.HistoryBegan = clock.now, 1<<30, clock.Time
	s, since := mustOpen(t, d, o), clock.AddDate(0, 0, -1)
	lines := oldLines(since, clock.Time)
	decision, locked := &lines[0], &lines[30]
	decision.Key, decision.Lock = record.DecisionKey(decision.Version), new(record.Lock)
	locked.Lock = &record.Lock{Session: "s", Index: 3, Delete: true, Delay: 15e9, Until: 7,
		Pending: record.Version{HLC: 8, Writer: 1}}
	made, err := s.KeepPast(t.Context(), since, sequence(lines, nil))
	if err != nil {
		t.Fatal(err)
	}
	for range 2 { // by a scan, and by version indexes
		got := told(t, s, since, made)
		if len(got) != len(lines) || !reflect.DeepEqual(got[30].Lock, locked.Lock) {
			t.Fatalf("%d of %d lines, with the lock %v, want %v", len(got), len(lines), got[30].Lock, locked.Lock)
		}
		if got[0].Key != decision.Key || !bytes.Equal(got[0].Value, decision.Value) {
			t.Fatalf("history has %+v in place of the decision", got[0])
		}
		if err := s.Compact(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if files := newestFormatFiles(t, d); len(files) < 2 {
		t.Errorf("only %q are of format 6", files)
	}
}
