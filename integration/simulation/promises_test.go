package simulation

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// This file kills nodes between the promises of a batch, which are only in memory, and its accepts.

// mostAmnesias is how often a run does that.
const mostAmnesias = 3

// mayForgetPromises now and then restarts the replicas of a key, and has other users write it. It returns when they have.
func (w *world) mayForgetPromises(key string) {
	var done sync.WaitGroup
	defer done.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.disturbed || !w.plan.imports || w.batches.amnesias == mostAmnesias {
		return
	}
	if w.batches.amnesias > 0 && w.ears.IntN(8) > 0 { // few batches get this far, so the first is not left to chance
		return
	}
	w.batches.amnesias++
	rng := fork(w.ears)
	done.Add(1)
	w.faults.Go(func() {
		defer done.Done()
		w.killReplicasOf(rng, key)
		w.crowd(rng, key)
	})
}

// killReplicasOf kills the replicas of a key that no other fault has seized, and starts them again.
func (w *world) killReplicasOf(rng *rand.Rand, key string) {
	doc, _ := w.consul.stored()
	for _, n := range w.nodes {
		if doc != nil && w.replicaSet(doc, slotOf(key)).Has(n.identity()) && n.seize() {
			n.kill(rng, rng.IntN(2) == 0)
			n.start()
			n.release()
		}
	}
}

// The second gateway's clock is behind, so its write would get a version below the batch's ballot.
func TestAWriteAfterARestartIsNotLostUnderABatch(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		w := newCalmWorld()
		defer w.open()()
		w.start()
		w.converge(false)
		w.gateways[1].setSkew(-maxSkew / 2)
		time.Sleep(2 * maxSkew)
		key, batcher, writer := w.plan.keys[0], w.gateways[0].target(), w.gateways[1].target()
		var written error
		results := batcher.co.ChangeBatch(batcher.by.ctx, coordinator.Batch{Keys: []string{key},
			Decide: func(int, record.Record) *record.Record { return &record.Record{Value: []byte("only if new")} },
			MayAccept: func(record.Version) bool {
				w.killReplicasOf(w.random("restarts"), key)
				time.Sleep(maxSkew / 5)
				_, written = writer.co.Put(writer.by.ctx, record.Record{Key: key, Value: []byte("written")})
				return true
			}})
		got, err := batcher.co.Get(batcher.by.ctx, key, coordinator.ReadOptions{})
		if written != nil || err != nil || string(got.Value) != "written" {
			t.Errorf("the write returns %v, the batch %v, and the key has %q, %v", written, results, got.Value, err)
		}
	})
}
