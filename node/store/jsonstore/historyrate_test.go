package jsonstore

import (
	"testing"
	"time"

	"ringkv/node/store/disk/faulty"
)

func (b *busyStore) writeFor(d, pause time.Duration) {
	for range d / pause {
		b.write(busyKey, 2<<10, pause)
	}
}

// The rate has risen so lately that most of the retained time still had the old one.
func TestTheNeededSizeHoldsTheRetentionPeriod(t *testing.T) {
	b := newBusyStore(t, nil)
	period := b.options.History
	b.writeFor(period, time.Hour)
	b.writeFor(period/7, 10*time.Minute)
	got := b.HistoryShortage()
	if !got.Short || got.MissingDiskBytes != 0 {
		t.Fatalf("the shortage is %+v", got)
	}
	b.restart(func(o *Options) { o.HistoryBytes = got.NeededBytes })
	b.writeFor(period*5/4, 10*time.Minute)
	stats := b.Stats()
	if reach := b.clock.Sub(stats.PastSince); reach < period || stats.PastBytes < got.NeededBytes*2/3 {
		t.Errorf("history takes %d of the %d bytes that it asked for, and reaches back %v",
			stats.PastBytes, got.NeededBytes, reach)
	}
}

func TestAShortageSaysHowMuchDiskIsMissing(t *testing.T) {
	b := newBusyStore(t, func(_ *Options, d *faulty.Disk) { d.Resize(segmentsPerDisk * busySegment) })
	free, _ := b.files.Space()
	b.files.Occupy(free - 3*busyHistory)
	period := b.options.History
	b.writeFor(period/2, 10*time.Minute)
	got := b.HistoryShortage()
	if got.ByDisk || got.MissingDiskBytes == 0 || got.MissingDiskBytes > got.NeededBytes-busyHistory {
		t.Fatalf("the shortage is %+v", got)
	}
	b.files.Occupy(-got.MissingDiskBytes)
	b.restart(func(o *Options) { o.HistoryBytes = got.NeededBytes })
	b.writeFor(period*5/4, 10*time.Minute)
	if reach := b.clock.Sub(b.Stats().PastSince); reach < period {
		t.Errorf("with the room of %+v, history reaches back %v", got, reach)
	}
}
