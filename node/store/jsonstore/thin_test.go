package jsonstore

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore/internal/retention"
)

const beatSize = 20 << 10

// wholeLog returns each version that a store has, with its value.
func wholeLog(t *testing.T, s *Store, counts store.Counts) map[asof.Place]asof.Line {
	t.Helper()
	log := map[asof.Place]asof.Line{}
	for q := (asof.Query{To: asof.Never, Values: true, Most: 1000}); ; {
		lines, next, err := s.Past(t.Context(), q, func(int) store.Counts { return counts })
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range lines {
			log[asof.Place{Key: l.Key, Version: l.Version}] = l
		}
		if next == nil {
			return log
		}
		q.After = *next
	}
}

// checkHistory fails the test unless a store has a line for each record, with the right value or, for busyKey,
// marked as dropped. It returns the versions that are so marked.
func checkHistory(t *testing.T, s *Store, written []record.Record, why string) (dropped []record.Version) {
	t.Helper()
	if st := s.Stats(); st.PastSince.IsZero() || st.PastSince.After(written[0].Version.Time()) || st.Damaged > 0 {
		t.Fatalf("%s: history begins at %v, and %d records are damaged", why, st.PastSince, st.Damaged)
	}
	log := wholeLog(t, s, store.Counts{})
	for _, r := range written {
		l, ok := log[asof.Place{Key: r.Key, Version: r.Version}]
		isWhole := !l.Damaged && !l.Dropped && bytes.Equal(l.Value, r.Value)
		isDropped := l.Dropped && l.Damaged && l.Value == nil && r.Key == busyKey
		if !ok || l.Size != len(r.Value) || l.Deleted != r.Deleted || (l.Lock == nil) != (r.Lock == nil) ||
			(!isWhole && !isDropped) {
			l.Value = l.Value[:min(len(l.Value), 20)]
			t.Fatalf("%s: %s at %v, with %d bytes, is in history as %+v", why, r.Key, r.Version, len(r.Value), l)
		}
		if isDropped {
			dropped = append(dropped, r.Version)
		}
	}
	return dropped
}

// beatBesideOthers is beat with large values, while other keys change, too. One of them has two large values in a row.
func (b *busyStore) beatBesideOthers(total int) {
	b.t.Helper()
	b.write("app/document", 5<<10, time.Second)
	b.write("app/document", 5<<10, time.Second)
	b.writeRecord(record.Record{Key: "app/document", Deleted: true}, 0, time.Second)
	for i := range total / (4 * beatSize) {
		b.write(fmt.Sprint("app/key-", i%5), 50, time.Millisecond)
		b.beat(beatSize, 4*beatSize)
	}
}

func TestABusyKeyLeavesOtherKeysTheirHistory(t *testing.T) {
	b := newBusyStore(t, nil)
	b.beatBesideOthers(10 * busyHistory)
	dropped := checkHistory(t, b.Store, b.written, "after ten times the limit")
	if got, want := b.Stats().PastDropped, int64(len(dropped)*beatSize); got != want || got < 9*busyHistory {
		t.Errorf("%d bytes count as dropped, and history lacks %d", got, want)
	}
	if size := bytesOfPast(b.files); size > busyHistory || size != b.Stats().PastBytes {
		t.Errorf("history takes %d bytes, and counts %d of its %d", size, b.Stats().PastBytes, busyHistory)
	}
	if files := pastFiles(b.files); len(files) > b.active.number/3 {
		t.Errorf("%d segments have left %d files", b.active.number, len(files))
	}
	whole := b.clock.Sub(slices.MaxFunc(dropped, record.Version.Compare).Time())
	if whole < busyHistory/2/beatSize*time.Second {
		t.Errorf("only the values of the last %v are whole, which is less than half of history", whole)
	}
	if got := b.HistoryShortage(); got.Short || !got.Thinning || got.Key != busyKey || got.KeyPercent < 80 {
		t.Errorf("the shortage is %+v", got)
	}
	b.clock.Time = b.clock.Add(2 * time.Minute)
	if got := b.HistoryShortage(); got != (asof.Shortage{}) {
		t.Errorf("two minutes after the last write, the shortage is %+v", got)
	}
	for _, name := range indexFiles(b.files) {
		if err := b.files.Drop(name); err != nil {
			t.Fatal(err)
		}
	}
	b.restart(nil)
	if again := checkHistory(t, b.Store, b.written, "with new indexes"); !slices.Equal(again, dropped) {
		t.Errorf("with new indexes, %d values are dropped, and before %d", len(again), len(dropped))
	}
}

func TestThinningKeepsValuesThatAreSmallOrHaveLasted(t *testing.T) {
	b := newBusyStore(t, nil)
	var kept []record.Record
	kept = append(kept, b.write(busyKey, beatSize, time.Second))
	kept = append(kept, b.write(busyKey, maxKeptValue, minLifetime))
	// A value that a ballot stores again has lasted since its origin.
	first := b.write(busyKey, beatSize, time.Second)
	b.clock.Time = b.clock.Add(minLifetime)
	again := first
	again.Version, again.Origin = record.At(b.clock.Time), first.Version
	if err := b.Apply(store.Batch{Records: []record.Record{again}}); err != nil {
		t.Fatal(err)
	}
	b.written, kept = append(b.written, again), append(kept, first, again)
	pending := &record.Lock{Pending: record.At(b.clock.Add(2 * time.Second))}
	kept = append(kept, b.writeRecord(record.Record{Key: busyKey, Lock: pending}, beatSize, time.Second))
	held := &record.Lock{Index: 1, Session: "s"}
	locked := b.writeRecord(record.Record{Key: busyKey, Lock: held}, beatSize, time.Second)
	b.beat(beatSize, 2*busyHistory)
	dropped := checkHistory(t, b.Store, b.written, "after twice the limit")
	for i, r := range kept {
		if slices.Contains(dropped, r.Version) {
			t.Errorf("value %d was dropped", i)
		}
	}
	if !slices.Contains(dropped, locked.Version) {
		t.Error("the short-lived value of a locked key was kept")
	}
}

func TestThinningKeepsTheLastValueOfADeletedKey(t *testing.T) {
	b := newBusyStore(t, nil)
	b.beat(beatSize, busyHistory/4)
	last := b.write(busyKey, beatSize, time.Second)
	b.writeRecord(record.Record{Key: busyKey, Deleted: true}, 0, time.Second)
	b.clock.Time = b.clock.Add(minLifetime)
	b.beat(beatSize, 2*busyHistory)
	dropped := checkHistory(t, b.Store, b.written, "after twice the limit")
	isOlder := func(v record.Version) bool { return last.Version.After(v) }
	if !slices.ContainsFunc(dropped, isOlder) || slices.Contains(dropped, last.Version) {
		t.Errorf("the dropped values are %v, want those before the last one, %v", dropped, last.Version)
	}
}

func TestNothingIsDroppedWhileHistoryHasRoom(t *testing.T) {
	b := newBusyStore(t, nil)
	b.beatBesideOthers(busyHistory * 3 / 4)
	if dropped := checkHistory(t, b.Store, b.written, "below the limit"); len(dropped) > 0 {
		t.Errorf("%d values were dropped", len(dropped))
	}
}

func TestThinningWorksWithALimitBelowOneSegment(t *testing.T) {
	tier.CI(t)
	b := newBusyStore(t, func(o *Options, _ *faulty.Disk) { o.SegmentBytes = 2 * busyHistory })
	b.beatBesideOthers(10 * busyHistory)
	if dropped := checkHistory(t, b.Store, b.written, "after ten times the limit"); len(dropped) == 0 {
		t.Error("no value was dropped")
	}
}

func TestThinningWorksOnANearlyFullDisk(t *testing.T) {
	b := newBusyStore(t, func(o *Options, d *faulty.Disk) {
		o.HistoryBytes = 1 << 30
		d.Resize(segmentsPerDisk * busySegment)
	})
	free, _ := b.files.Space()
	b.files.Occupy(free - 2*busyHistory)
	b.beatBesideOthers(10 * busyHistory)
	checkHistory(t, b.Store, b.written, "after five times the free space")
	if got := b.HistoryShortage(); got.Short || !got.Thinning || !got.ByDisk {
		t.Errorf("the shortage is %+v", got)
	}
}

// A merged file is valid for a slot as a whole, so it must not have lines from both sides of the slot's drop.
func TestThinningKeepsTheDropOfASlot(t *testing.T) {
	for _, restart := range []bool{false, true} {
		b := newBusyStore(t, nil)
		const key = "app/moved"
		before := b.write(key, 50, time.Second)
		b.write(key, 50, time.Second)
		b.beat(beatSize, busySegment)
		var counts store.Counts
		drop := store.Batch{Drop: []int{hashring.SlotOf(key)}, Date: func(at time.Time) { counts.Dropped = at }}
		if err := b.Apply(drop); err != nil {
			t.Fatal(err)
		}
		b.compactNow()
		after := b.write(key, 50, time.Second)
		b.write(key, 50, time.Second)
		if restart {
			b.restart(nil)
		}
		b.beat(beatSize, 3*busyHistory)
		log := wholeLog(t, b.Store, counts)
		_, hasBefore := log[asof.Place{Key: key, Version: before.Version}]
		_, hasAfter := log[asof.Place{Key: key, Version: after.Version}]
		if hasBefore || !hasAfter || b.Stats().PastDropped == 0 {
			t.Errorf("restart %t: history has the value before the drop: %t, and after it: %t",
				restart, hasBefore, hasAfter)
		}
	}
}

func TestThinningDelaysErasureByAnHourAtMost(t *testing.T) {
	b := newBusyStore(t, nil)
	secret := b.write("app/secret", 50, time.Second)
	b.write("app/secret", 50, time.Second)
	for range 2 * busyHistory / (4 * beatSize) {
		b.beat(beatSize, 4*beatSize)
		b.clock.Time = b.clock.Add(minLifetime * 30)
		b.write(busyKey, 10, 0)
	}
	names := filesWith(b.files, secret.Version.String())
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, pastPrefix) })
	if len(names) != 1 || !bytes.Contains(b.files.Bytes(names[0]), []byte("dropped_size")) {
		t.Fatalf("the old value is in %q, want one thinned file", names)
	}
	if f, _ := retention.ParseName(names[0]); f.Time.Sub(secret.Version.Time()) > time.Hour {
		t.Errorf("the value of %v is in %s", secret.Version.Time(), f.Name)
	}
}

func TestABackfillKeepsDroppedValuesAndCanBeThinned(t *testing.T) {
	b := newBusyStore(t, nil)
	since := b.clock.Add(-time.Hour)
	var lines []store.OldLine
	for i := range 12 {
		at := since.Add(time.Duration(i+1) * time.Second)
		l := asof.Line{Key: busyKey, Version: record.At(at), Size: beatSize, Value: bytes.Repeat([]byte{'v'}, beatSize)}
		if i < 2 {
			l.Value, l.Damaged, l.Dropped = nil, true, true
		}
		lines = append(lines, store.OldLine{Line: l, Until: at.Add(time.Second)})
	}
	other := asof.Line{Key: "other", Version: lines[0].Version, Size: 3, Value: []byte("old")}
	made, err := b.KeepPast(t.Context(), since, sequence(append(lines, store.OldLine{Line: other, Until: since}), nil))
	if err != nil {
		t.Fatal(err)
	}
	countDropped := func() (n int) {
		log := wholeLog(t, b.Store, store.Counts{Copied: made})
		for _, want := range lines {
			l := log[asof.Place{Key: busyKey, Version: want.Version}]
			if l.Size != beatSize || l.Damaged != l.Dropped || (!l.Dropped && len(l.Value) != beatSize) {
				t.Fatalf("the line of %v has the size %d, and is damaged: %t", want.Version, l.Size, l.Damaged)
			}
			if l.Dropped {
				n++
			}
		}
		if l := log[asof.Place{Key: other.Key, Version: other.Version}]; string(l.Value) != "old" {
			t.Fatalf("the other key is %+v", l)
		}
		return n
	}
	if n := countDropped(); n != 2 {
		t.Errorf("the backfill has %d dropped values, want 2", n)
	}
	b.beat(beatSize, 2*busyHistory)
	if n := countDropped(); n != len(lines)-1 { // the last one has lasted an hour
		t.Errorf("after thinning, the backfill has %d dropped values, want %d", n, len(lines)-1)
	}
	if _, ok := wholeLog(t, b.Store, store.Counts{})[asof.Place{Key: other.Key, Version: other.Version}]; ok {
		t.Error("a thinned backfill counts for a slot that doesn't name it")
	}
}

func TestABackfillOfABusyKeyLeavesRoomForOtherKeys(t *testing.T) {
	b := newBusyStore(t, nil)
	b.beatBesideOthers(busyHistory * 3 / 4) // the store's own files have to give way, too
	since := b.clock.Add(-time.Hour)
	var lines []store.OldLine
	var written []record.Record
	add := func(key string, count, size int) {
		for i := range count {
			at := since.Add(time.Duration(i+1) * time.Second)
			r := record.Record{Key: key, Version: record.At(at), Value: bytes.Repeat([]byte{'v'}, size)}
			lines = append(lines, store.OldLine{Until: at.Add(time.Second),
				Key: key, Version: r.Version, Size: size, Value: r.Value})
			written = append(written, r)
		}
	}
	add(busyKey, 3*busyHistory/beatSize, beatSize)
	lines[len(lines)-1].PrecedesDeletion = true
	lastOfBusyKey := written[len(written)-1]
	add("other/document", 2, 5<<10)
	add("other/small", busyHistory/4>>10, 1<<10)
	made, err := b.KeepPast(t.Context(), since, sequence(lines, nil))
	if err != nil {
		t.Fatal(err)
	}
	checkHistory(t, b.Store, b.written, "after the backfill")
	log := wholeLog(t, b.Store, store.Counts{Copied: made})
	for _, r := range written {
		l := log[asof.Place{Key: r.Key, Version: r.Version}]
		if l.Size != len(r.Value) || (!bytes.Equal(l.Value, r.Value) && (!l.Dropped || r.Key != busyKey)) {
			t.Fatalf("%s at %v has the size %d, and is dropped: %t", r.Key, r.Version, l.Size, l.Dropped)
		}
	}
	if log[asof.Place{Key: busyKey, Version: lastOfBusyKey.Version}].Dropped {
		t.Error("the last value before a deletion is dropped")
	}
}

// dueForThinning returns a closed store's disk, and options with which the next compaction thins several files.
func dueForThinning(t *testing.T) (*busyStore, Options) {
	b := newBusyStore(t, func(o *Options, _ *faulty.Disk) { o.HistoryBytes *= 2 })
	b.beatBesideOthers(5 * busyHistory / 4)
	if err := b.Close(); err != nil || b.Stats().PastDropped > 0 {
		t.Fatalf("Close = %v, with %d bytes dropped", err, b.Stats().PastDropped)
	}
	o := b.options
	o.HistoryBytes = busyHistory
	return b, o
}

// finishThinning opens what is left on a disk, and checks its history before and after a compaction.
func finishThinning(t *testing.T, d *faulty.Disk, o Options, written []record.Record, why string) {
	t.Helper()
	s, err := Open(d, o)
	if err != nil {
		t.Fatalf("%s: Open: %v", why, err)
	}
	checkHistory(t, s, written, why)
	if err := s.Compact(t.Context()); err != nil {
		t.Fatalf("%s: Compact: %v", why, err)
	}
	checkHistory(t, s, written, why+", and a compaction")
	if size := bytesOfPast(d); size > o.HistoryBytes || size != s.Stats().PastBytes {
		t.Fatalf("%s: history takes %d bytes, and counts %d", why, size, s.Stats().PastBytes)
	}
	if err := s.segments.close(); err != nil {
		t.Fatal(err)
	}
}

func TestACrashDuringThinningLosesNoHistory(t *testing.T) {
	tier.CI(t)
	b, o := dueForThinning(t)
	s, rng, steps := mustOpen(t, b.files, o), rand.New(rand.NewPCG(1, 2)), 0
	b.files.Before(func(op faulty.Op) error {
		if !op.Changes() {
			return nil
		}
		steps++
		why := fmt.Sprintf("before %s %s", op.Kind, op.Name)
		finishThinning(t, b.files.Clone(), o, b.written, "a kill "+why)
		for _, keep := range []faulty.Keep{faulty.KeepNone, faulty.KeepHalf, faulty.KeepTorn} {
			finishThinning(t, b.files.PowerCut(keep, rng), o, b.written, "a power cut "+why)
		}
		return nil
	})
	err := s.Compact(t.Context())
	b.files.Before(nil)
	if err != nil || steps < 30 || s.Stats().PastDropped < 2*busySegment {
		t.Errorf("Compact = %v, after %d steps that have dropped %d bytes", err, steps, s.Stats().PastDropped)
	}
}

// If a step fails, history may be evicted for its size. What is left must be right.
func TestAFailureDuringThinningGivesNoWrongAnswer(t *testing.T) {
	b, o := dueForThinning(t)
	for _, fault := range []error{syscall.ENOSPC, syscall.EIO} {
		for failing, steps := 1, 1; failing <= steps; failing++ {
			d, why := b.files.Clone(), ""
			s, err := Open(d, o)
			if err != nil {
				t.Fatal(err)
			}
			steps = 0
			d.Before(func(op faulty.Op) error {
				if !op.Changes() {
					return nil
				}
				steps++
				if steps != failing {
					return nil
				}
				why = fmt.Sprintf("%v at %s %s", fault, op.Kind, op.Name)
				return fault
			})
			_ = s.Compact(t.Context()) // a failed sync ends all writing
			d.Before(nil)
			reopened := mustOpen(t, d.Clone(), o)
			for _, s := range []*Store{s, reopened} {
				since := s.Stats().PastSince
				left := slices.DeleteFunc(slices.Clone(b.written), func(r record.Record) bool {
					return r.Version.Time().Before(since)
				})
				if len(left) > 0 {
					checkHistory(t, s, left, why)
				}
			}
			if err := s.segments.close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestThinningRebuildsADamagedIndex(t *testing.T) {
	b, o := dueForThinning(t)
	for _, name := range indexFiles(b.files) {
		b.files.Flip(name, 20, 1)
	}
	o.HistoryBytes = b.Stats().PastBytes // near the limit, but not beyond it
	s := mustOpen(t, b.files, o)
	for range 2 {
		if err := s.Compact(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if dropped := checkHistory(t, s, b.written, "with damaged indexes"); len(dropped) == 0 {
		t.Error("no value was dropped")
	}
}

func TestThinningIsPacedAndWritesInSteps(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		const segment, value = 8 << 20, 200 << 10
		b := newBusyStore(t, func(o *Options, _ *faulty.Disk) { o.SegmentBytes, o.HistoryBytes = segment, 1<<30 })
		for range segment / value / 2 { // half of the file stays, so its copy takes several steps
			b.write("app/document", value, minLifetime)
		}
		b.beat(value, segment/2)
		b.beat(value, 3*value)
		b.restart(nil)
		b.options.HistoryBytes = b.Stats().PastBytes
		largest := 0
		b.files.Before(func(op faulty.Op) error {
			largest = max(largest, op.Len)
			return nil
		})
		began := time.Now()
		b.trimHistory(t.Context())
		took, least := time.Since(began), time.Second*(segment-2*copySync)/fastBackgroundRate
		if b.Stats().PastDropped == 0 || took < least || largest > copySync+2*value {
			t.Errorf("thinning has dropped %d bytes in %v, in steps of up to %d bytes",
				b.Stats().PastDropped, took, largest)
		}
	})
}
