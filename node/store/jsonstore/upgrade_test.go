package jsonstore

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

// These tests are about the first start of a program that keeps old values, on the files of one
// that didn't. All segments have to be written again.

// written returns a disk on which a program without history, like 0.2, has written keys once, and then one of them
// again and again.
func written(t *testing.T, keys, again int) (*faulty.Disk, Options) {
	t.Helper()
	clock, d, o := newTestClock(), faulty.New(), small()
	o.Now, o.HistoryBytes = clock.now, 1<<30
	older := o
	older.History = 0
	s := mustOpen(t, d, older)
	for i := range keys + again {
		r := record.Record{Key: fmt.Sprint("key", min(i, keys-1)), Value: make([]byte, 100),
			Version: record.Version{HLC: uint64(i + 1)}}
		if err := s.Apply(store.Batch{Records: []record.Record{r}}); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	clock.Time = clock.Add(time.Hour)
	o.HistoryBegan = clock.Time
	return d, o
}

// A disk has too little room to write a full segment again. Garbage makes that room.
func TestGarbageGoesBeforeSegmentsAreWrittenAgain(t *testing.T) {
	d, o := written(t, 20, 100)
	s := mustOpen(t, d, o)
	room := used(d) + int(o.SegmentBytes)/2
	d.Before(func(op faulty.Op) error {
		if (op.Kind == "write" || op.Kind == "create") && used(d)+op.Len > room {
			return syscall.ENOSPC
		}
		return nil
	})
	defer d.Before(nil)
	before := s.Stats().DiskBytes
	if err := s.Compact(t.Context()); err != nil {
		t.Errorf("Compact: %v", err)
	}
	if after := s.Stats().DiskBytes; after > before/2 {
		t.Errorf("compaction on a nearly full disk leaves %d of %d bytes", after, before)
	}
}

// A process that dies while segments are written again leaves hints for those that it has written.
func TestSegmentsThatAreWrittenAgainHaveHints(t *testing.T) {
	d, o := written(t, 100, 0)
	ctx, cancel := context.WithCancel(t.Context())
	compacted := 0
	o.At = func(point string) {
		if point == PointCompactDone {
			if compacted++; compacted == 5 {
				cancel()
			}
		}
	}
	s := mustOpen(t, d, o)
	if err := s.Compact(ctx); err == nil {
		t.Fatal("Compact has ended, want it broken off")
	}
	missing := 0
	for _, seg := range s.sealed() {
		if h, err := s.loadHint(seg); h == nil || err != nil {
			missing++
		}
	}
	if missing > 1 {
		t.Errorf("%d of %d segments have no hint, want only the last one written", missing,
			len(s.sealed()))
	}
}

// used returns how many bytes all files have, one with two names once.
func used(d *faulty.Disk) (bytes int) {
	seen := map[string]bool{}
	for _, name := range d.Names() {
		text := string(d.Bytes(name))
		if id := text[:min(len(text), 300)]; !seen[id] || !strings.HasSuffix(name, ".jsonl") {
			seen[id], bytes = true, bytes+len(text)
		}
	}
	return bytes
}

// A file of which compaction has copied every record holds no old values.
func TestFilesWithoutOldValuesGo(t *testing.T) {
	d, o := written(t, 100, 0)
	s := mustOpen(t, d, o)
	if err := s.Compact(t.Context()); err != nil {
		t.Fatal(err)
	}
	if old := pastFiles(d); len(old) > 0 || s.Stats().PastSince.IsZero() {
		t.Errorf("no value was ever replaced, and old files are %q; the past began at %v", old,
			s.Stats().PastSince)
	}
}

// On a nearly full disk, segments aren't written again only for the past. Writes need that room.
func TestThePastWaitsForRoom(t *testing.T) {
	d, o := written(t, 100, 0)
	room := int64(100)
	o.HistoryRoom = func() int64 { return room }
	s := mustOpen(t, d, o)
	before := s.sealed()[0].ident
	for _, has := range []bool{false, true} {
		if err := s.Compact(t.Context()); err != nil {
			t.Fatal(err)
		}
		began := !s.Stats().PastSince.IsZero()
		if again := s.sealed()[0].ident != before; again != has || began != has {
			t.Errorf("with %d bytes of room, the first segment was written again: %v, and the "+
				"past has begun: %v", room, again, began)
		}
		room = 1 << 20
	}
}
