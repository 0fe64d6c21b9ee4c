package jsonstore

import (
	"fmt"
	"io/fs"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

// A faultyHistory is a running store with three days of history, on a disk with the default limits.
type faultyHistory struct {
	*quietStore
	first time.Time // a time at which key1 had its first value
	since time.Time // where history began before any fault
}

func newFaultyHistory(t *testing.T) *faultyHistory {
	q := &quietStore{t: t, files: faulty.New()}
	o := small()
	defaultLimits(&o, q.files)
	o.Manual, o.SegmentBytes, o.History = false, 8<<10, 7*day
	q.open(o)
	t.Cleanup(func() { q.background.stop() })
	h := &faultyHistory{quietStore: q}
	for i := range 3 {
		h.overwrite(fmt.Sprint("day ", i))
		if i == 0 {
			h.first = time.Now()
		}
		h.pass(2 * time.Hour)
	}
	h.since = h.Stats().PastSince
	return h
}

func (h *faultyHistory) overwrite(value string) {
	for i := range 100 {
		h.put(fmt.Sprint("key", i), fmt.Sprintf("%-200s", value))
	}
}

// restart keeps the disk, and with it the fault.
func (h *faultyHistory) restart() {
	h.background.stop()
	h.open(h.options)
}

// failFor lets some kinds of calls fail for a time, on the files whose names have one of the prefixes.
func (h *faultyHistory) failFor(d time.Duration, err error, kinds string, prefixes ...string) {
	end := time.Now().Add(d)
	h.files.Before(func(op faulty.Op) error {
		for _, prefix := range prefixes {
			if time.Now().Before(end) && strings.Contains(kinds, op.Kind) && strings.HasPrefix(op.Name, prefix) {
				return err
			}
		}
		return nil
	})
}

// during repeats an action for a time, 20 times in all.
func (h *faultyHistory) during(d time.Duration, do func()) {
	for range 20 {
		do()
		h.pass(d / 20)
	}
}

func (h *faultyHistory) query() {
	q := asof.Query{From: record.At(h.first), To: asof.Never, Values: true, Most: 1000}
	_, _, _ = h.Past(h.t.Context(), q, func(int) store.Counts { return store.Counts{} }) // it may fail
}

// occupyFor lets another program leave so many bytes of the disk free, for a time.
func (h *faultyHistory) occupyFor(d time.Duration, left int64, meanwhile func()) {
	free, _ := h.files.Space()
	h.files.Occupy(free - left)
	h.during(d, meanwhile)
	h.files.Occupy(left - free)
}

// These are the faults that can make the store advance complete_since, or delete a file of history. Each is tried for
// seconds, and for long. The other causes are the operator's flags, and a clock: see the tests of package retention.
func TestOnlyALastingFaultShortensHistory(t *testing.T) {
	tier.CI(t)
	const brief, long = 20 * time.Second, 40 * time.Minute
	for name, tt := range map[string]struct {
		fault   func(h *faultyHistory, d time.Duration)
		lasting asof.LossCause // empty if even a long fault costs no history
	}{
		"reads of history": {func(h *faultyHistory, d time.Duration) {
			h.failFor(d, syscall.EIO, "read", pastPrefix, keysPrefix)
			h.during(d, h.query)
		}, asof.UnreadableFile},
		"opening history": {func(h *faultyHistory, d time.Duration) {
			h.failFor(d, syscall.EIO, "open", pastPrefix)
			h.during(d, h.query)
		}, asof.UnreadableFile},
		"reads of all files": {func(h *faultyHistory, d time.Duration) {
			h.failFor(d, syscall.EIO, "read", "")
			h.during(d, h.query)
		}, ""},
		"reads of indexes": {func(h *faultyHistory, d time.Duration) {
			h.failFor(d, syscall.EIO, "read", keysPrefix)
			h.during(d, h.query)
		}, ""},
		"the permission to open history": {func(h *faultyHistory, d time.Duration) {
			h.failFor(d, syscall.EACCES, "open", pastPrefix)
			h.during(d, h.query)
		}, ""},
		"reads of history at a start": {func(h *faultyHistory, d time.Duration) {
			h.failFor(d, syscall.EIO, "read", pastPrefix)
			h.restart()
		}, asof.UnreadableFile},
		"reads of the manifest at a start": {func(h *faultyHistory, d time.Duration) {
			h.failFor(d, syscall.EIO, "read", historyFile)
			h.restart()
		}, asof.LostFile},
		"creating files of history": {func(h *faultyHistory, d time.Duration) {
			h.failFor(d, syscall.EIO, "create link", pastPrefix)
			h.during(d, func() {
				for i := range 30 {
					h.put(fmt.Sprint("key", i), fmt.Sprintf("%200s", "later"))
				}
			})
		}, asof.NotRetained},
		"writes of the manifest, and a crash": {func(h *faultyHistory, d time.Duration) {
			h.failFor(d, syscall.EIO, "create write", historyFile)
			h.overwrite("later")
			h.pass(time.Second)
			h.restart()
		}, ""},
		"no space for the manifest, and a crash": {func(h *faultyHistory, d time.Duration) {
			h.failFor(d, syscall.ENOSPC, "create write", historyFile)
			h.overwrite("later")
			h.pass(time.Second)
			h.restart()
		}, ""},
		"a nearly full disk": {func(h *faultyHistory, d time.Duration) {
			h.occupyFor(d, accidentDisk/50, h.background.wake)
		}, asof.FullDisk},
		"a nearly full disk at a start": {func(h *faultyHistory, d time.Duration) {
			var restarted atomic.Bool
			h.occupyFor(d, accidentDisk/50, func() {
				if !restarted.Swap(true) {
					h.restart()
				}
			})
		}, asof.FullDisk},
	} {
		for d, want := range map[time.Duration]asof.LossCause{brief: "", long: tt.lasting} {
			t.Run(fmt.Sprint(name, " for ", d), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					h := newFaultyHistory(t)
					tt.fault(h, d)
					h.pass(long)
					h.restart()
					if got := h.HistoryLoss(); got.Cause != want || h.Stats().PastSince.Equal(h.since) != (want == "") {
						t.Fatalf("history begins at %v instead of %v, with the loss %+v, want the cause %q",
							h.Stats().PastSince, h.since, got, want)
					}
					if want == "" {
						h.wantHistory("key1", h.first, "day 0")
					}
				})
			})
		}
	}
}

func TestALossIsReportedUntilHistoryHasGrownBack(t *testing.T) {
	b := newBusyStore(t, unlimitedHistory)
	b.beat(2<<10, 4*busySegment)
	if err := b.files.Remove(pastFiles(b.files)[1]); err != nil {
		t.Fatal(err)
	}
	b.clock.Time = b.clock.Add(b.options.History - time.Hour)
	for range 2 {
		b.restart(nil)
		if got := b.HistoryLoss(); got.Cause != asof.LostFile || got.ReachSeconds >= got.RetentionSeconds {
			t.Errorf("after the removal of a file, the loss is %+v", got)
		}
	}
	b.clock.Time = b.clock.Add(time.Hour)
	if got := b.HistoryLoss(); got != (asof.Loss{}) {
		t.Errorf("after the retention period, the loss is %+v", got)
	}
}

// A write that finds the disk full can't wait, so it evicts the oldest file. The process may die before there is space for
// the manifest.
func TestAFullDiskEvictsOnlyWhatAWriteNeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFaultyHistory(t)
		files := pastFiles(h.files)
		h.failFor(time.Minute, syscall.ENOSPC, "create write", historyFile)
		h.occupyFor(20*time.Second, 0, func() { h.put("small", "value") })
		if got := h.HistoryLoss(); got.Cause != asof.FullDisk {
			t.Errorf("the loss is %+v", got)
		}
		h.restart()
		if got := len(h.archive.Files()); got < len(files)/2 {
			t.Errorf("%d of %d files are left", got, len(files))
		}
	})
}

func TestAStartFailsWithoutThePermissionToReadHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFaultyHistory(t)
		h.background.stop()
		h.failFor(time.Minute, fs.ErrPermission, "open", pastPrefix)
		if _, err := Open(h.files, h.options); err == nil || !strings.Contains(err.Error(), pastPrefix) {
			t.Errorf("Open = %v, want an error that names the file", err)
		}
	})
}
