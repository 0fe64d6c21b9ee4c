package jsonstore

import (
	"bytes"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

// The node's own history has nearly reached its limit, and the backfill is twice as large.
func TestABackfillDropsValuesOnlyForLackOfDiskSpace(t *testing.T) {
	for name, free := range map[string]int64{"an empty disk": 0, "a nearly full disk": accidentDisk / 5} {
		b := newBusyStore(t, defaultLimits)
		for !b.historyIsNearLimit() {
			b.write("own", maxKeptValue, time.Second)
		}
		if left, _ := b.files.Space(); free > 0 {
			b.files.Occupy(left - free)
		}
		since := b.clock.Add(-time.Hour)
		var lines []store.OldLine
		for i := range accidentDisk / 5 / beatSize {
			at := since.Add(time.Duration(i+1) * time.Second)
			lines = append(lines, store.OldLine{Until: at.Add(time.Second), Key: busyKey,
				Version: record.At(at), Size: beatSize, Value: bytes.Repeat([]byte{'v'}, beatSize)})
		}
		_, err := b.KeepPast(t.Context(), since, sequence(lines, nil))
		if got := b.Stats(); err != nil || got.PastSince.After(since) || (got.PastDropped > 0) != (free > 0) {
			t.Errorf("%s: history begins at %v, and %d bytes were dropped (%v)", name, got.PastSince, got.PastDropped, err)
		}
	}
}

// Other programs have left less free space than the margin of a twentieth of the disk.
func TestHistoryKeepsAShareOfTheFreeSpace(t *testing.T) {
	const size, free = 1 << 30, 40 * busySegment
	b := newBusyStore(t, func(o *Options, d *faulty.Disk) {
		d.Resize(size)
		o.HistoryBytes, o.HistoryKeepsShare = size/10, true
		o.HistoryRoom = func() int64 { left, _ := d.Space(); return left - size/20 }
	})
	left, _ := b.files.Space()
	b.files.Occupy(left - free)
	write := func(total int) {
		for range total / 4000 {
			b.write("key", 4000, time.Minute)
		}
	}
	write(free / 15)
	checkHistory(t, b.Store, b.written, "below the share")
	left, _ = b.files.Space()
	share := (left + b.Stats().PastBytes) / 10
	if got := b.HistoryCapacity(time.Time{}); got.ShareBytes != share || got.DiskBytes >= 0 || b.historyLimit() != share {
		t.Errorf("the capacity is %+v, and the limit %d, want a share of %d", got, b.historyLimit(), share)
	}

	write(free / 10)
	got := b.HistoryShortage()
	if used := b.Stats().PastBytes; used > free/10 || used < free/20 || !got.Short || !got.ByDisk {
		t.Errorf("beyond the share, history takes %d bytes, with the shortage %+v", used, got)
	}
	if missing := b.missingDiskBytes(b.historyShare() + 1000); missing != 10_000 {
		t.Errorf("%d bytes are missing for 1,000 bytes more of history", missing)
	}
}
