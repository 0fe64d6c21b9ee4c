package cdc

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// A recordLog is a Sink that keeps all records.
type recordLog struct {
	copyOfKeys
	records []record.Record
}

func (l *recordLog) Record(rec record.Record) error {
	l.records = append(l.records, rec)
	return nil
}

func TestACatchUpListsDenseChangesAndSendsNoOthers(t *testing.T) {
	store, keys := clustertest.NewStore(t), make([]string, 400)
	for i := range keys {
		keys[i] = fmt.Sprintf("a/%03d", i)
	}
	store.Fill(keys...)
	const deleted = 20
	store.Remove(keys[deleted])
	var gets, lists atomic.Int64
	store.Before(func(op clustertest.Op, _ string) error {
		map[clustertest.Op]*atomic.Int64{clustertest.Get: &gets, clustertest.List: &lists}[op].Add(1)
		return nil
	})
	budget := limits.New(prometheus.NewRegistry()).Declare("memory", 1<<20, "bytes", "raise it").Budget(1<<20, "full")
	for step, want := range map[int]struct{ gets, lists int64 }{1: {2, 1}, 2: {2 * minListedKeys, 3}, 10: {40, 1}} {
		var lines []asof.Line
		for i := 0; i < len(keys); i += step {
			lines = append(lines, asof.Line{Key: keys[i], Version: record.Version{HLC: 1}, Deleted: i == deleted})
		}
		sink := new(recordLog)
		r := NewReader(Source{Store: store, Now: time.Now, Recent: semaphore.NewWeighted(0)}, Options{Folder: "a/", Sink: sink,
			Authorize: func(context.Context, []string) error { return nil }, Memory: budget.Open()})
		gets.Store(0)
		lists.Store(0)
		if err := r.sendLines(t.Context(), lines, record.Version{}); err != nil || len(sink.records) != len(lines) {
			t.Fatalf("%d changes are sent as %d records (%v)", len(lines), len(sink.records), err)
		}
		for i, rec := range sink.records {
			if rec.Key != lines[i].Key || rec.Deleted != lines[i].Deleted || (!rec.Deleted && string(rec.Value) != rec.Key) {
				t.Fatalf("%s is sent as %+v", lines[i].Key, rec)
			}
		}
		if gets.Load() > want.gets || lists.Load() > want.lists {
			t.Errorf("one key in %d takes %d reads and %d lists, want at most %+v", step, gets.Load(), lists.Load(), want)
		}
	}
}
