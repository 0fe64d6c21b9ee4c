package backup

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// A countingStore counts the keys that batches settle. It leaves the key "alone" to a write of its own, and loses the
// outcome of the key "lost".
type countingStore struct {
	*clustertest.Store
	batched *atomic.Int64
}

func (s countingStore) ChangeBatch(ctx context.Context, b coordinator.Batch) []coordinator.BatchResult {
	decide := b.Decide
	b.Decide = func(i int, held record.Record) *record.Record {
		if b.Keys[i] == "alone" {
			return nil
		}
		return decide(i, held)
	}
	results := s.Store.ChangeBatch(ctx, b)
	for i, key := range b.Keys {
		switch {
		case key == "alone":
			results[i].Err = coordinator.ErrNotBatched
		case key == "lost":
			results[i].Err = &coordinator.Error{Err: coordinator.ErrOutcomeUnknown}
		case results[i].Err == nil:
			s.batched.Add(1)
		}
	}
	return results
}

func linesOf(keys ...string) (file string) {
	for _, key := range keys {
		file += fmt.Sprintf(`{"key":%q,"value":"new value"}`+"\n", key)
	}
	return file
}

func numberedKeys(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprint(i))
	}
	return keys
}

func TestAnImportBatchesItsKeys(t *testing.T) {
	large := fmt.Sprintf(`{"key":"large","value":%q}`+"\n", strings.Repeat("-", coordinator.MaxBatchedValue+1))
	manyBytes := strings.ReplaceAll(linesOf(numberedKeys(17)...), "new value", strings.Repeat("-", coordinator.MaxBatchedValue))
	for _, tt := range []struct {
		route, file, want string
		batched           int64
	}{
		{"/import", linesOf("a", "old", "alone", "b") + large, `"stored":4,"kept":1`, 3},
		{"/import?replace", linesOf("a", "old", "b"), `"stored":3,"kept":0`, 3},
		{"/import?compare", linesOf("old"), `"different":1`, 1},
		{"/import?compare", `{"key":"old","value":"old value"}`, `"different":0`, 1},
		{"/import", manyBytes, `"stored":17,"kept":0`, 17},
		{"/import/dry-run", linesOf("a", "old"), `"stored":1,"kept":1`, 0},
		{"/import", linesOf("alone", "old", "lost", "a"), `"line":3,"stored":1,"kept":1,"expired":0,"stored_later":1`, 2},
		{"/import", `{"key":"a","value":"","expires":1}`, `"stored":0,"kept":0,"expired":1`, 0},
		{"/import?skip-consul&was-shadowed=was/", linesOf("a", "was/a"), `"stored":1,"kept":0,"expired":0,"was_shadowed":1`, 1},
		// No batch and no single write follows the batch of a failed line.
		{"/import", linesOf("lost", "alone") + linesOf(numberedKeys(2*batchKeys)...), `"stored_later":62`, batchKeys - 2},
	} {
		s := countingStore{newStore(t, record.Record{Key: "old", Value: []byte("old value")}), new(atomic.Int64)}
		_, text := serve(newRouter(t, s), "POST "+tt.route, tt.file)
		if !strings.Contains(text, tt.want) || s.batched.Load() != tt.batched {
			t.Errorf("%s batches %d keys, and responds with %s, want %d and %s", tt.route, s.batched.Load(), text,
				tt.batched, tt.want)
		}
	}
}
