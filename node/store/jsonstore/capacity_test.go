package jsonstore

import (
	"testing"
	"time"

	"ringkv/node/store/disk/faulty"
)

func TestHistoryCapacityCountsTheFilesThatReadsNeed(t *testing.T) {
	b := newBusyStore(t, nil)
	began := b.clock.Time
	b.beat(2<<10, busyHistory/4)
	earlier, middle := b.Stats().PastBytes, b.clock.Add(time.Millisecond)
	b.beat(2<<10, busyHistory/4)
	all := b.Stats().PastBytes
	if earlier == 0 || all <= earlier {
		t.Fatalf("history has grown from %d to %d bytes", earlier, all)
	}
	for since, want := range map[time.Time]int64{{}: 0, began: all, middle: all - earlier, b.clock.Add(time.Hour): 0} {
		got := b.HistoryCapacity(since)
		if miss := got.RetainedBytes - want; max(miss, -miss) > want/20 || got.LimitBytes != busyHistory || got.Disabled {
			t.Errorf("the capacity since %v is %+v, want about %d retained bytes", since, got, want)
		}
	}

	b.write("app/config", 1000, time.Second)
	before := b.HistoryCapacity(began).GarbageBytes
	b.write("app/config", 1, time.Second)
	if grown := b.HistoryCapacity(began).GarbageBytes - before; grown < 1000 || grown > 1200 {
		t.Errorf("an overwrite of 1000 bytes has added %d bytes of garbage", grown)
	}
}

// Other programs have left history no space, so old values last only until their segment is compacted.
func TestHistoryCapacityTellsWhatStartsNoCompaction(t *testing.T) {
	b := newBusyStore(t, func(o *Options, d *faulty.Disk) {
		defaultLimits(o, d)
		o.HistoryRoom = func() int64 { return -accidentDisk }
	})
	since := b.clock.Time
	b.replaceAll(3, 1000, false)
	b.replaceAll(3, 0, true)
	if got := b.HistoryCapacity(time.Time{}).AppendableBytes; got != 0 {
		t.Errorf("%d bytes are appendable without since", got)
	}
	capacity := b.HistoryCapacity(since)
	if want := busySegment - b.active.size.Load(); capacity.DiskBytes >= 0 || capacity.AppendableBytes != want {
		t.Errorf("the capacity is %+v, want %d appendable bytes", capacity, want)
	}

	b.commit.Lock()
	err := b.rotateLocked()
	b.commit.Unlock()
	if got := b.HistoryCapacity(since).AppendableBytes; err != nil || got != 0 {
		t.Errorf("%d bytes are appendable while a compaction is due (%v)", got, err)
	}
}
