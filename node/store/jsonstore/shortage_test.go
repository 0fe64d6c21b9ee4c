package jsonstore

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

const (
	busyKey     = "jobs/heartbeat"
	busySegment = 64 << 10
	busyHistory = 8 * busySegment
)

// A busyStore is a store on a clock of its own, which remembers all that was written to it.
type busyStore struct {
	*Store
	t       *testing.T
	clock   *testClock
	files   *faulty.Disk
	written []record.Record
}

func newBusyStore(t *testing.T, change func(*Options, *faulty.Disk)) *busyStore {
	b := &busyStore{t: t, clock: newTestClock(), files: faulty.New()}
	o := small()
	o.Now, o.SegmentBytes, o.HistoryBytes = b.clock.now, busySegment, busyHistory
	if change != nil {
		change(&o, b.files)
	}
	b.Store = mustOpen(t, b.files, o)
	return b
}

// write stores a value of that size after a pause, and compacts if a segment has become full.
func (b *busyStore) write(key string, size int, pause time.Duration) record.Record {
	b.t.Helper()
	return b.writeRecord(record.Record{Key: key}, size, pause)
}

func (b *busyStore) writeRecord(r record.Record, size int, pause time.Duration) record.Record {
	b.t.Helper()
	b.clock.Time = b.clock.Add(pause)
	r.Version = record.At(b.clock.Time)
	if !r.Deleted {
		r.Value = bytes.Repeat(fmt.Append(nil, len(b.written), " "), size)[:size]
	}
	full := b.active.number
	if err := b.Apply(store.Batch{Records: []record.Record{r}}); err != nil {
		b.t.Fatal(err)
	}
	b.written = append(b.written, r)
	if b.active.number != full {
		b.compactNow()
	}
	return r
}

func (b *busyStore) compactNow() {
	b.t.Helper()
	if err := b.Compact(b.t.Context()); err != nil {
		b.t.Fatal(err)
	}
}

// beat rewrites busyKey each second with values of that size, until it has written so many bytes.
func (b *busyStore) beat(size, total int) {
	b.t.Helper()
	for range total / size {
		b.write(busyKey, size, time.Second)
	}
}

func (b *busyStore) restart(change func(*Options)) {
	b.t.Helper()
	o := b.options
	if err := b.Close(); err != nil {
		b.t.Fatal(err)
	}
	if change != nil {
		change(&o)
	}
	b.Store = mustOpen(b.t, b.files, o)
	b.compactNow()
}

func TestAShortHistoryIsReportedWithItsCause(t *testing.T) {
	b := newBusyStore(t, nil)
	b.write("app/config", 100, time.Second)
	b.beat(2<<10, busyHistory/2)
	if got := b.HistoryShortage(); got != (asof.Shortage{}) {
		t.Fatalf("a history that is half full has the shortage %+v", got)
	}
	b.beat(2<<10, 2*busyHistory)
	for _, when := range []string{"before a restart", "after it"} {
		got, reach := b.HistoryShortage(), b.clock.Sub(b.Stats().PastSince)
		if !got.Short || got.ByDisk || got.LimitBytes != busyHistory || got.Key != busyKey || got.KeyPercent < 95 ||
			got.ReachSeconds != int64(reach.Seconds()) || reach > 5*time.Minute {
			t.Fatalf("%s, history reaches back %v, and has the shortage %+v", when, reach, got)
		}
		b.restart(nil)
	}
	b.restart(func(o *Options) { o.HistoryBytes *= 2 })
	if got := b.HistoryShortage(); got != (asof.Shortage{}) {
		t.Errorf("with twice the room, the shortage is %+v", got)
	}
}

func TestAShortageEndsWhenHistoryHasGrownBack(t *testing.T) {
	b := newBusyStore(t, nil)
	b.beat(2<<10, 2*busyHistory)
	b.clock.Time = b.clock.Add(b.options.History - time.Hour)
	b.compactNow()
	if !b.HistoryShortage().Short {
		t.Error("the shortage has ended an hour early")
	}
	b.clock.Time = b.clock.Add(3 * time.Hour)
	b.compactNow()
	if got := b.HistoryShortage(); got.Short {
		t.Errorf("after the retention period, the shortage is %+v", got)
	}
}

func TestAShortageBlamesNoKeyAmongEquals(t *testing.T) {
	b := newBusyStore(t, nil)
	for i := range 2 * busyHistory / (1 << 10) {
		b.write(fmt.Sprint("key-", i%30), 1<<10, time.Second)
	}
	if got := b.HistoryShortage(); !got.Short || got.Key != "" || got.KeyPercent != 0 {
		t.Errorf("with 30 equal keys, the shortage is %+v", got)
	}
}

func TestAShortageBlamesTheDiskUntilThatHasRoom(t *testing.T) {
	b := newBusyStore(t, func(o *Options, d *faulty.Disk) {
		o.HistoryBytes = 1 << 30
		d.Resize(segmentsPerDisk * busySegment)
	})
	free, _ := b.files.Space()
	b.files.Occupy(free - busyHistory)
	b.beat(2<<10, 2*busyHistory)
	if got := b.HistoryShortage(); !got.Short || !got.ByDisk || got.Key != busyKey {
		t.Errorf("on a nearly full disk, the shortage is %+v", got)
	}
	b.files.Occupy(-free)
	if got := b.HistoryShortage(); got.Short {
		t.Errorf("with room on the disk, the shortage is %+v", got)
	}
}
