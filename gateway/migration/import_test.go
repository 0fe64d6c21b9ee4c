package migration_test

import (
	"context"
	"net/http"
	"slices"
	"testing"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
)

// ChangeBatch has the events "batch" and "confirmed batch" if it is a mover's copy. Of other batches with one key, it takes
// only batchedKey and appliedKey, with the event of a Put.
func (s tracedStore) ChangeBatch(ctx context.Context, b coordinator.Batch) []coordinator.BatchResult {
	if mayAccept := b.MayAccept; mayAccept != nil {
		if err := s.event("batch"); err != nil {
			return slices.Repeat([]coordinator.BatchResult{{Err: err}}, len(b.Keys))
		}
		b.MayAccept = func(latest record.Version) bool { return mayAccept(latest) && s.event("confirmed batch") == nil }
	}
	if b.MayAccept != nil || len(b.Keys) > 1 {
		return s.Coordinator.ChangeBatch(ctx, b)
	}
	results := coordinator.NotBatched(len(b.Keys))
	for i, key := range b.Keys {
		if key == batchedKey || key == appliedKey {
			rec := *b.Decide(i, record.Record{})
			rec.Key = key
			results[i].Version, results[i].Err = s.Put(ctx, rec)
		}
	}
	return results
}

// batchOf returns a batch that stores an empty value.
func batchOf(key string) coordinator.Batch {
	return coordinator.Batch{Keys: []string{key}, Decide: func(int, record.Record) *record.Record { return new(record.Record) }}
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
		if err := a.Owned().ChangeBatch(w.t.Context(), batchOf(batchedKey))[0].Err; err != nil {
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
		g.Owned().ChangeBatch(w.t.Context(), batchOf(appliedKey))
		for _, key := range []string{batchedKey, appliedKey} {
			if held := w.nodes.Held(key); held.Exists() {
				t.Errorf("ringkv has stored %+v", held)
			}
		}
	})
}

func (s tracedStore) ReadHeads(ctx context.Context, keys []string) []*record.Record {
	return s.Coordinator.ReadHeads(ctx, keys)
}

func TestReadHeadsReturnsNoCopyOfConsulsKeys(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		w.inRingkv("copy", "app/a")
		if head := a.Owned().ReadHeads(w.t.Context(), []string{"app/a"})[0]; head != nil {
			t.Errorf("the head of a key in Consul is %+v, want none", head)
		}
		a.ok(adoptApp + "&replace")
		if head := a.Owned().ReadHeads(w.t.Context(), []string{"app/a"})[0]; head == nil || !head.Exists() {
			t.Errorf("the head of an adopted key is %+v", head)
		}
	})
}
