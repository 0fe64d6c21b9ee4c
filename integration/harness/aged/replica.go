package aged

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/node/replica"
	"ringkv/node/store"
)

// The defaults of tombstone collection in package repair.
const (
	collectAfter = 10 * time.Minute
	collectEvery = collectAfter / 2
)

// writer is the gateway that has made all versions.
const writer = 0xa6ed_0000_0000_0001

// A fakeReplica writes the lines that a real one would, without the protocol. TestLinesMatchARealCluster compares the
// two. It reserves no ballots, since a replica does so only for compare-and-sets in quick succession without a lock.
type fakeReplica struct {
	store   store.Store
	now     time.Time
	rotated bool // the store has begun a segment since the last compaction

	last       record.Version
	values     map[string]record.Record
	tombstones []record.Record // not yet collected, oldest first
	states     []replica.State // by slot
	batch      store.Batch
}

// run writes a whole workload, in one batch for each second.
func (r *fakeReplica) run(ctx context.Context, w Workload, first *placement.Document, end time.Time) error {
	if err := r.found(first); err != nil {
		return err
	}
	for left, writes := range w.seconds() {
		r.now = end.Add(-left)
		for _, write := range writes {
			r.stage(write)
		}
		if err := r.commit(); err != nil {
			return err
		}
		if isDue(left, collectEvery) {
			if err := r.collectTombstones(); err != nil {
				return err
			}
		}
		if r.rotated || isDue(left, collectEvery) {
			r.rotated = false
			if err := r.store.Compact(ctx); err != nil {
				return err
			}
		}
	}
	return r.store.Compact(ctx)
}

// found stores the first state of each slot.
func (r *fakeReplica) found(first *placement.Document) error {
	for slot, set := range first.ReplicaSets() {
		r.states = append(r.states, replica.State{Promised: set, InSync: set, History: []*placement.ReplicaSet{set},
			Founded: true, Since: first.Founded})
		if err := r.stageState(slot); err != nil {
			return err
		}
	}
	return r.commit()
}

func (r *fakeReplica) nextVersion() record.Version {
	r.last = record.Version{HLC: max(r.last.HLC, record.At(r.now).HLC) + 1, Writer: writer}
	return r.last
}

// stage adds the lines of one write to the batch.
func (r *fakeReplica) stage(w write) {
	held := r.values[w.key]
	held.Key = w.key
	next := record.Record{Key: w.key, Value: w.value, Deleted: w.value == nil, Lock: w.lock}
	if w.plain {
		next.Version = r.nextVersion()
	} else {
		if next.Deleted && !held.Exists() {
			r.promise(held) // the gateway finds nothing to delete, and takes a second ballot to settle the key
		}
		next.Version = r.promise(held)
		next.Ballot = next.Version
		next.Derived = true
		if held.Exists() && !next.Deleted && bytes.Equal(held.Value, next.Value) {
			next.Origin = held.Known()
		}
	}
	if held.Exists() {
		next.Created = next.CreatedAfter(held.CreateIndex())
	}
	r.batch.Records = append(r.batch.Records, next)
	if next.Deleted {
		delete(r.values, w.key)
		r.tombstones = append(r.tombstones, next)
	} else if !w.final {
		r.values[w.key] = next
	}
}

// promise stages a record again with a new ballot, which it returns.
func (r *fakeReplica) promise(held record.Record) record.Version {
	held.Ballot = r.nextVersion()
	r.batch.Records = append(r.batch.Records, held)
	return held.Ballot
}

func (r *fakeReplica) stageState(slot int) error {
	text, err := json.Marshal(&r.states[slot])
	r.batch.Slots = append(r.batch.Slots, store.SlotState{Slot: slot, State: text})
	return err
}

func (r *fakeReplica) commit() error {
	batch := r.batch
	r.batch = store.Batch{}
	return r.store.Apply(batch)
}

// collectTombstones raises the write fence, and then the GC watermark, of each slot that has old tombstones.
func (r *fakeReplica) collectTombstones() error {
	newest := map[int]record.Version{}
	for len(r.tombstones) > 0 && r.now.Sub(r.tombstones[0].Version.Time()) > collectAfter {
		newest[hashring.SlotOf(r.tombstones[0].Key)] = r.tombstones[0].Version
		r.tombstones = r.tombstones[1:]
	}
	for _, slot := range slices.Sorted(maps.Keys(newest)) {
		r.states[slot].Fence = newest[slot]
		if err := r.stageState(slot); err != nil {
			return err
		}
		r.states[slot].Watermark = newest[slot]
		if err := r.stageState(slot); err != nil {
			return err
		}
	}
	if err := r.commit(); err != nil {
		return err
	}
	for slot, watermark := range newest {
		if err := r.store.Forget(slot, watermark); err != nil {
			return err
		}
	}
	return nil
}
