package jsonstore

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

func TestOnlyAWriterThatOutrunsCompactionIsDelayed(t *testing.T) {
	tier.CI(t)
	const size = 2 * minDelayedBytes
	hugeBatch := store.Batch{Purpose: store.ForValues,
		Records: slices.Repeat([]record.Record{{Value: make([]byte, size)}}, 32<<20/size)}
	for name, row := range map[string]struct {
		keys int
		want time.Duration
	}{
		"garbage fills the disk":    {1, size * time.Second / delayedWriteRate},
		"live values fill the disk": {1000, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := &filling{t: t, disk: faulty.New()}
			f.disk.Resize(16 << 20)
			f.open()
			expect := func(what string, purpose store.Purpose, bytes int, want time.Duration) {
				t.Helper()
				began := time.Now()
				err := f.write(purpose, fmt.Sprint("key", int(f.version)%row.keys), bytes)
				if took := time.Since(began); err != nil || took != want {
					t.Fatalf("%s: %s took %v, want %v. Its error is %v", name, what, took, want, err)
				}
			}
			for f.garbageWanted() == 0 {
				expect("a write with enough space", store.ForValues, size, 0)
			}
			expect("a large write", store.ForValues, size, row.want)
			expect("a small write", store.ForValues, 100, 0)
			expect("a conditional write or repair", store.ForRepair, size, row.want)
			expect("a promise", store.ForMetadata, size, 0)
			if got := f.writeDelay(hugeBatch); got > maxWriteDelay {
				t.Errorf("%s: a batch of 32 MB would wait for %v", name, got)
			}
			f.tend()
			expect("a write after compaction", store.ForValues, size, 0)
		})
	}
}

func TestDelayedWritesAreCountedAndLoggedOnceAMinute(t *testing.T) {
	const size = 2 * minDelayedBytes
	const delay = size * time.Second / delayedWriteRate
	synctest.Test(t, func(t *testing.T) {
		f := &filling{t: t, disk: faulty.New()}
		f.disk.Resize(16 << 20)
		f.open()
		var log strings.Builder
		f.log = slog.New(slog.NewTextHandler(&log, nil))
		write := func(wantDelay time.Duration, wantLines int) {
			t.Helper()
			err := f.write(store.ForValues, "key", size)
			got, lines := f.Stats().WriteDelay, strings.Count(log.String(), "writes are delayed")
			if err != nil || got != wantDelay || lines != wantLines {
				t.Fatalf("the total delay is %v, want %v and %d warnings (%v):\n%s", got, wantDelay, wantLines, err, &log)
			}
		}
		for f.garbageWanted() == 0 {
			write(0, 0)
		}
		write(delay, 1)
		write(2*delay, 1)
		time.Sleep(delayWarningInterval)
		write(3*delay, 2)
	})
}

// The writes that a full disk still takes, such as deletions, would wait behind a delayed one.
func TestAFullDiskDelaysNoWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFilling(t)
		for !f.Full() {
			if err := f.write(store.ForValues, "key", minDelayedBytes/4); err != nil && !errors.Is(err, store.ErrFull) {
				t.Fatal(err)
			}
		}
		large := store.Batch{Purpose: store.ForRepair, Records: []record.Record{{Value: make([]byte, minDelayedBytes)}}}
		if got := f.writeDelay(large); got != 0 || !f.behind() {
			t.Errorf("the delay is %v, and compaction is behind: %v", got, f.behind())
		}
	})
}
