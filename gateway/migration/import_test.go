package migration_test

import (
	"context"
	"net/http"
	"testing"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
)

// CreateBatch stands in for nodes that know batches. It takes only batchedKey, with the event of a Put.
func (s tracedStore) CreateBatch(ctx context.Context, recs []record.Record) []error {
	errs := make([]error, len(recs))
	for i, rec := range recs {
		errs[i] = coordinator.ErrNotBatched
		if rec.Key == batchedKey {
			_, errs[i] = s.Put(ctx, rec)
		}
	}
	return errs
}

// WriteBatch is like CreateBatch, and takes only appliedKey.
func (s tracedStore) WriteBatch(ctx context.Context, writes []coordinator.BatchWrite) []coordinator.BatchResult {
	results := make([]coordinator.BatchResult, len(writes))
	for i, w := range writes {
		results[i].Err = coordinator.ErrNotBatched
		if w.Record.Key == appliedKey {
			results[i].Version, results[i].Err = s.Put(ctx, w.Record)
		}
	}
	return results
}

const batchedKey, appliedKey = "app/batched", "app/applied"

const applyBatch = `POST /apply/?batch {"keys":[{"key":"app/applied","value":"1"}]}`

func TestASlowBatchEndsUnknownIfItsFolderHasBecomeConsuls(t *testing.T) {
	inWorld(t, func(w *world) {
		other := w.gateway("")
		slow := other.trap("put "+appliedKey, 0)
		write := other.startUntil(slow, applyBatch)
		w.gateway("app/")
		slow.resume()
		write.want(http.StatusOK, `"done":false,"unknown":true`)
	})
}

// Gateways keep -from-consul after an adoption, and a large undo would take several times as long without batches.
func TestAnAdoptedFolderTakesBatches(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		a.want(applyBatch, http.StatusOK, `"done":true`)
		if err := a.Owned().CreateBatch(w.t.Context(), []record.Record{{Key: batchedKey}})[0]; err != nil {
			t.Errorf("a batch of an import ends with %v", err)
		}
		drain := a.beforeStep(drainStep)
		move := a.startUntil(drain, releaseApp)
		a.want(applyBatch, http.StatusOK, `"done":false`) // the keys of a moving folder are written one by one
		drain.resume()
		move.want(http.StatusOK)
	})
}

func TestASlowBatchEndsUnknownIfItsFolderIsReleased(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		a.ok(adoptApp)
		slow := b.trap("put "+appliedKey, 0)
		write := b.startUntil(slow, applyBatch)
		a.ok(releaseApp)
		slow.resume()
		write.want(http.StatusOK, `"done":false,"unknown":true`)
	})
}

func TestNoBatchWritesAKeyOfConsul(t *testing.T) {
	inWorld(t, func(w *world) {
		w.gateway("app/").want(`POST /import {"key":"app/batched","value":"1"}`, http.StatusNotImplemented)
		g := w.gateway("app/")
		g.want(applyBatch, http.StatusNotImplemented)
		g.Owned().WriteBatch(w.t.Context(), []coordinator.BatchWrite{{Record: record.Record{Key: appliedKey}}})
		for _, key := range []string{batchedKey, appliedKey} {
			if held := w.nodes.Held(key); held.Exists() {
				t.Errorf("ringkv has stored %+v", held)
			}
		}
	})
}
