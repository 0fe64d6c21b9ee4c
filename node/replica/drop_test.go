package replica_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/node/internal/replicatest"
	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore"
)

// Compaction retains a repeated record only once. It learns from the slot's state that the copy from before a drop
// can't stand for the one that came back.
func TestARecordThatComesBackAfterADropStaysInHistory(t *testing.T) {
	files, err := jsonstore.Open(disk.NewMemory(), jsonstore.Options{Manual: true, SegmentBytes: 2 << 10,
		History: time.Hour, HistoryBytes: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	f := start(t, &troubledStore{Store: files}, false)
	const key = "k"
	slot := hashring.SlotOf(key)
	put := func(r record.Record) {
		if err := files.Apply(store.Batch{Records: []record.Record{r}}); err != nil {
			t.Fatal(err)
		}
	}
	returning := record.Record{Key: key, Version: record.At(time.Now()), Value: []byte("comes back")}

	put(returning)
	others := setWithoutA(t, slot)
	if err := errors.Join(f.Promise(t.Context(), slot, others), f.Drop(t.Context(), slot, others)); err != nil {
		t.Fatal(err)
	}
	put(returning)
	for i := range 5 {
		later := record.At(returning.Version.Time().Add(time.Duration(i+1) * time.Second))
		put(record.Record{Key: key, Version: later, Value: fmt.Appendf(nil, "%2000d", i)})
	}
	if err := files.Compact(t.Context()); err != nil || files.Stats().PastBytes == 0 {
		t.Fatalf("compaction has retained %d bytes: %v", files.Stats().PastBytes, err)
	}

	q := asof.Query{Key: key, From: returning.Version, To: returning.Version, Values: true, Most: 10}
	counts := func(slot int) store.Counts { return store.Counts{Dropped: f.State(slot).Dropped} }
	lines, _, err := files.Past(t.Context(), q, counts)
	if err != nil || len(lines) != 1 || !bytes.Equal(lines[0].Value, returning.Value) {
		t.Errorf("history has %+v (%v), want %q", lines, err, returning.Value)
	}
}

// setWithoutA returns a replica set of a slot that the fixture's node isn't in.
func setWithoutA(t *testing.T, slot int) *placement.ReplicaSet {
	t.Helper()
	doc, err := placement.First(replicatest.NodesOf("b", "c", "d"), 3, "test")
	if err != nil {
		t.Fatal(err)
	}
	v, err := placementtest.NewView(doc, &placement.Snapshot{})
	if err != nil {
		t.Fatal(err)
	}
	return v.ReplicaSet(slot)
}
