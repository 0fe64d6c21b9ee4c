package simulation

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	api "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/oracle"
)

// This file replaces and deletes values through Coordinator.ChangeBatch: plain keys, the keys of locks, and the accounts
// of a bank. To the oracles, each write is a compare-and-set, and one that isn't batched has had no effect.

// A batchEffort counts the writes of batches that expected a value, by their result.
type batchEffort struct{ replaced, deleted, left, amnesias int }

// A batchLog is what a run knows of its batches.
type batchLog struct {
	mu     sync.Mutex // guards effort
	effort batchEffort

	amnesias int // guarded by world.mu: see mayForgetPromises
}

// A batchWrite is a write on the condition that its key has the expected version, or no value if that is zero.
type batchWrite struct {
	Record   record.Record
	Expected record.Version
}

func (e *batchEffort) add(w *world) {
	did := w.batches.effort
	e.replaced, e.deleted, e.left = e.replaced+did.replaced, e.deleted+did.deleted, e.left+did.left
	e.amnesias += w.batches.amnesias
}

// writeBatch sends writes through a target, and counts the results. One whose condition fails gets ErrNotBatched.
func (w *world) writeBatch(t *target, writes ...batchWrite) []coordinator.BatchResult {
	isKept := make([]bool, len(writes))
	batch := coordinator.Batch{
		HeadOnly: func(i int) bool { return writes[i].Record.Deleted },
		Decide: func(i int, held record.Record) *record.Record {
			var known record.Version
			if held.Exists() {
				known = held.Known()
			}
			if known != writes[i].Expected {
				isKept[i] = true
				return nil
			}
			return &writes[i].Record
		},
		MayAccept: func(record.Version) bool {
			w.mayForgetPromises(writes[0].Record.Key)
			return true
		},
	}
	for _, write := range writes {
		batch.Keys = append(batch.Keys, write.Record.Key)
	}
	results := t.co.ChangeBatch(t.by.ctx, batch)
	for i := range results {
		if isKept[i] {
			results[i] = coordinator.BatchResult{Err: coordinator.ErrNotBatched}
		}
	}
	w.batches.mu.Lock()
	defer w.batches.mu.Unlock()
	for i, res := range results {
		switch e := &w.batches.effort; {
		case writes[i].Expected.IsZero():
		case res.Err == coordinator.ErrNotBatched:
			e.left++
		case res.Err == nil && writes[i].Record.Deleted:
			e.deleted++
		case res.Err == nil:
			e.replaced++
		}
	}
	return results
}

// useBatches changes a few plain keys now and then, and when something happens, until done is closed.
func (w *world) useBatches(done <-chan struct{}) {
	rng := w.random("batches")
	for {
		var stirred <-chan struct{}
		if rng.IntN(2) == 0 {
			stirred = w.stirred()
		}
		select {
		case <-done:
			return
		case <-stirred:
		case <-time.After(exponential(rng, 2*time.Second)):
		}
		keys := []string{w.freshest(rng)}
		for range rng.IntN(3) {
			if key := pick(rng, w.plan.keys...); !slices.Contains(keys, key) {
				keys = append(keys, key)
			}
		}
		if t := w.target(rng); t != nil {
			w.changeAmongRivals(t, rng, keys)
		}
	}
}

// changeAmongRivals reads keys, and then changes those that are still the same. Up to two other users write or read one
// of them, before the batch or during it. The reads are no part of the history.
func (w *world) changeAmongRivals(t *target, rng *rand.Rand, keys []string) {
	var read []record.Record
	for _, key := range keys {
		if rec, err := t.co.Get(t.by.ctx, key, coordinator.ReadOptions{}); err == nil {
			rec.Key = key
			read = append(read, rec)
		}
	}
	var rivals sync.WaitGroup
	defer rivals.Wait()
	for range rng.IntN(3) {
		own := fork(rng)
		rivals.Go(func() {
			time.Sleep(exponential(own, time.Millisecond))
			w.operate(own, own.IntN(users), w.serial(), pick(own, keys...))
		})
	}
	time.Sleep(pick(rng, 0, 0, 20*time.Millisecond))
	var ops []running
	var writes []batchWrite
	for _, seen := range read {
		if w.take(seen.Key) {
			op, write := w.beginBatchWrite(t, rng, seen)
			ops, writes = append(ops, op), append(writes, write)
		}
	}
	for i, res := range w.writeBatch(t, writes...) {
		w.endBatchWrite(t, ops[i], res)
	}
}

// swapInBatch changes what it has just read, so that batches also take part in the crowds around faults. It returns false
// if the key needs a write of its own.
func (w *world) swapInBatch(t *target, rng *rand.Rand, key string) bool {
	seen, err := t.co.Get(t.by.ctx, key, coordinator.ReadOptions{})
	if err != nil {
		return true
	}
	seen.Key = key
	op, write := w.beginBatchWrite(t, rng, seen)
	res := w.writeBatch(t, write)[0]
	w.endBatchWrite(t, op, res)
	return res.Err != coordinator.ErrNotBatched
}

func (w *world) endBatchWrite(t *target, op running, res coordinator.BatchResult) {
	if res.Err == coordinator.ErrNotBatched {
		res.Err = &coordinator.Error{Err: res.Err, NoEffect: true}
	}
	w.end(t, op, res.Err, oracle.Answer{Found: true, Version: res.Version.String()})
}

// beginBatchWrite notes a write in place of seen. Only the oracle of locks checks the condition of a deletion.
func (w *world) beginBatchWrite(t *target, rng *rand.Rand, seen record.Record) (running, batchWrite) {
	user, key := rng.IntN(users), seen.Key
	write := batchWrite{Record: record.Record{Key: key}}
	if seen.Exists() {
		write.Expected = seen.Known()
	}
	if seen.Exists() && rng.IntN(3) == 0 {
		write.Record.Deleted = true
		return w.begin(t, user, oracle.Delete, key, ""), write
	}
	value := oracle.MakeValue(key, user, w.serial(), 0)
	write.Record.Value = []byte(value)
	text := fmt.Sprintf("user %d: batch %s %s in place of %v", user, key, value, write.Expected)
	w.trace.note(t.by.m.name, "%s", text)
	w.fly(key)
	return running{w.history.BeginCas(user, key, value, string(seen.Value), !seen.Exists()), key, text}, write
}

// versionByIndex returns the version of a value that a client of Consul's API has read with an index, or zero for none.
func (w *world) versionByIndex(value string, index uint64) (found record.Version) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for v, sent := range w.sent {
		if sent == value && v.Index() == index && v.After(found) {
			found = v
		}
	}
	return found
}

// writeAlone sends a batch of one write. isLeft says that the key needs a write of its own.
func (w *world) writeAlone(t *target, write batchWrite) (v record.Version, _ oracle.Outcome, isLeft bool) {
	res := w.writeBatch(t, write)[0]
	e, _ := errors.AsType[*coordinator.Error](res.Err)
	w.trace.note(t.by.m.name, "batch of %s in place of %v: %v", write.Record.Key, write.Expected, res)
	switch {
	case !w.awaitAwake(t):
		return v, oracle.Unknown, false
	case res.Err == nil:
		return res.Version, oracle.OK, false
	case res.Err == coordinator.ErrNotBatched, e != nil && e.NoEffect:
		return v, oracle.Failed, true
	}
	return v, oracle.Unknown, false
}

// sendInBatch sends r in a batch if it is a compare-and-set of an existing key. It reports whether that has settled r.
func (b *requestBook) sendInBatch(t *target, r *oracle.Request) bool {
	isCas := len(r.If) == 1 && r.If[0].Key == r.Key && r.If[0].Session == ""
	hasSlip := b.w.slips != nil // its judge relies on the routes of a gateway, which refuse requests during some slips
	if !isCas || hasSlip || b.indexOf(r.If[0].Entry) == 0 {
		return false
	}
	seen := r.If[0].Entry
	outcome, isLeft := oracle.Failed, true
	if expected := b.w.versionByIndex(seen.Value, b.indexOf(seen)); !expected.IsZero() {
		rec := record.Record{Key: r.Key, Value: []byte(r.Value), Deleted: r.Verb == oracle.Remove}
		_, outcome, isLeft = b.w.writeAlone(t, batchWrite{Record: rec, Expected: expected})
	}
	if !isLeft {
		r.Outcome = outcome
	}
	return !isLeft
}

// rewriteInBatch stores an account again with the same balance. Over a transfer that it hasn't seen, that would change the
// bank's sum.
func (b *bank) rewriteInBatch(t *target, tr *transfer, key string) {
	old, _ := json.Marshal(tr.from.values[key]) // never fails for this type
	expected := b.w.versionByIndex(string(old), tr.from.indexes[key])
	if expected.IsZero() {
		return
	}
	tr.replaces[key] = tr.from.values[key]
	op := tr.set(api.KVCAS, key, tr.from.values[key].Balance, 0)
	rec := record.Record{Key: key, Value: op.Value}
	v, outcome, _ := b.w.writeAlone(t, batchWrite{Record: rec, Expected: expected})
	tr.outcome, tr.returned = outcome, b.w.history.Now()
	if outcome == oracle.OK {
		tr.ended, tr.index = b.w.history.Now(), v.Index()
	}
}
