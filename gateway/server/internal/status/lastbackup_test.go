package status

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
)

// A backupKey is a store with one value, whose reads may hang.
type backupKey struct {
	value string
	hangs bool
	reads int
}

func (k *backupKey) Get(ctx context.Context, _ string, _ coordinator.ReadOptions) (record.Record, error) {
	if k.reads++; k.hangs {
		<-ctx.Done()
		return record.Record{}, ctx.Err()
	}
	return record.Record{Value: []byte(k.value)}, nil
}

func TestTheBackupMetric(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key, metrics := new(backupKey), prometheus.NewRegistry()
		metrics.MustRegister(newLastBackup(key))
		check := func(when string, want float64) {
			t.Helper()
			time.Sleep(maxBackupNoteAge + resultTTL) // fake time
			key.reads = 0
			for range 3 {
				all, err := metrics.Gather()
				if err != nil {
					t.Fatal(err)
				}
				if got := all[0].GetMetric()[0].GetGauge().GetValue(); got != want || key.reads != 1 {
					t.Errorf("%s: %.0f after %d reads, want %.0f after 1", when, got, key.reads, want)
				}
			}
		}
		check("before the first backup", 0)
		key.value = `{"time":"1970-01-02T00:00:00Z"}`
		check("after a backup", 86400)
		key.hangs = true
		check("without a quorum", 86400)
		key.hangs, key.value = false, "rubbish"
		check("after a client's write", 0)
	})
}

func TestOnlyALaterReadOfTheBackupIsShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key, before := new(backupKey), time.Now()
		last := newLastBackup(key)
		time.Sleep(time.Millisecond) // fake time
		last.get(t.Context(), before)
		key.value = `{"time":"1970-01-02T00:00:00Z"}`
		if got, _ := last.get(t.Context(), before); got != nil || key.reads != 1 {
			t.Errorf("a caller from before the first read gets %v after %d reads, want nil after 1", got, key.reads)
		}
		if got, isCurrent := last.get(t.Context(), time.Now()); got == nil || !isCurrent {
			t.Error("a caller from after the backup doesn't get it")
		}
		key.hangs, key.reads = true, 0
		for range 3 {
			if got, isCurrent := last.get(t.Context(), time.Now()); got == nil || isCurrent || key.reads != 1 {
				t.Errorf("while reads hang, a caller gets %v after %d reads, want the backup as outdated after 1", got, key.reads)
			}
		}
	})
}
