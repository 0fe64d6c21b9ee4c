package retention

import (
	"testing"
	"time"

	"ringkv/hashring/protocol/asof"
)

func TestTheLimitRemembersThePeakOfTheKeys(t *testing.T) {
	const peak = 1000
	for _, retention := range []time.Duration{period, time.Hour} {
		n := newNodeWith(t, func(o *Options) { o.FollowsData, o.Period = true, retention })
		want := func(when string, extra int64) {
			t.Helper()
			if got := n.ExtraBytes(); got != extra {
				t.Errorf("with a retention of %v, %s: the limit is raised by %d, want %d", retention, when, got, extra)
			}
		}
		n.NoteDataSize(peak)
		n.NoteDataSize(0)
		want("before a sample", 2*peak)
		n.Trim()
		n.restart(0)
		want("after a crash", 2*peak)
		n.run(retention + max(retention, day) - time.Hour)
		want("before the erasure deadline", 2*peak)
		n.run(3 * time.Hour)
		want("after it", 0)
		n.NoteDataSize(peak)
		n.run(3 * (retention + day))
		want("while the keys exist", 2*peak)
	}
	fixed := newNode(t)
	if fixed.NoteDataSize(peak); fixed.ExtraBytes() != 0 {
		t.Errorf("a fixed limit is raised by %d", fixed.ExtraBytes())
	}
}

func TestOnlyALastingShortageOfSpaceEvicts(t *testing.T) {
	room := int64(1 << 20)
	n := newNodeWith(t, func(o *Options) { o.Room = func() int64 { return room } })
	n.retain(3)
	room = -1 << 20
	n.run(roomGrace / 2)
	n.want("during the grace period", 3)
	n.restart(0)
	n.want("after a start", 3)
	n.run(roomGrace / 2)
	n.run(2 * roomGrace)
	n.want("after the grace period", 0)
	if got := n.LastLoss().Cause; got != asof.FullDisk {
		t.Errorf("the cause is %q", got)
	}
}

func TestGrowingKeysEvictAtOnce(t *testing.T) {
	room := int64(0)
	n := newNodeWith(t, func(o *Options) { o.Room = func() int64 { return room } })
	n.retain(3)
	n.run(roomGrace)
	n.run(2 * roomGrace)
	n.want("while history just fits", 3)
	room = -1
	n.NoteDataSize(1)
	n.Trim()
	n.want("after the keys have grown", 2)
}

func TestTheSizeLimitIsNoFault(t *testing.T) {
	n := newNode(t)
	n.retain(3)
	n.options.MaxBytes = 1
	if n.Trim(); n.LastLoss() != (Loss{}) || n.LastEviction().Until.IsZero() {
		t.Errorf("the loss is %+v, and the eviction %+v", n.LastLoss(), n.LastEviction())
	}
}

func TestANewPeakCountsInTheTrimThatSamplesIt(t *testing.T) {
	n := newNodeWith(t, func(o *Options) { o.FollowsData, o.MaxBytes = true, 1 })
	n.retain(3)
	n.NoteDataSize(1 << 20)
	n.NoteDataSize(0)
	n.Trim()
	n.want("after all keys were written and deleted", 3)
}
