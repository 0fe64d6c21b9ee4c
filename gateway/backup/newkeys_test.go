package backup

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/clustertest"
	"ringkv/gateway/record"
)

// A countingStore counts the keys that batches create. It leaves the key "alone" to a write of its own, and loses the
// outcome of the key "lost".
type countingStore struct {
	*clustertest.Store
	created *atomic.Int64
}

func (s countingStore) CreateBatch(ctx context.Context, recs []record.Record) (errs []error) {
	for _, rec := range recs {
		err := coordinator.ErrNotBatched
		if rec.Key != "alone" {
			err = s.Store.CreateBatch(ctx, []record.Record{rec})[0]
		}
		if rec.Key == "lost" {
			err = &coordinator.Error{Err: coordinator.ErrOutcomeUnknown}
		} else if err == nil {
			s.created.Add(1)
		}
		errs = append(errs, err)
	}
	return errs
}

func linesOf(keys ...string) (file string) {
	for _, key := range keys {
		file += fmt.Sprintf(`{"key":%q,"value":"new value"}`+"\n", key)
	}
	return file
}

func TestAnImportBatchesItsNewKeys(t *testing.T) {
	large := fmt.Sprintf(`{"key":"large","value":%q}`+"\n", strings.Repeat("-", maxBatchedValue+1))
	for _, tt := range []struct {
		route, file, want string
		batched           int64
	}{
		{"/import", linesOf("a", "old", "alone", "b") + large, `"stored":4,"kept":1`, 2},
		{"/import?replace", linesOf("a", "old", "b"), `"stored":3,"kept":0`, 2},
		{"/import/dry-run", linesOf("a", "old"), `"stored":1,"kept":1`, 0},
		{"/import", linesOf("alone", "old", "lost", "a"), `"line":3,"stored":1,"kept":1,"expired":0,"stored_later":1`, 1},
	} {
		s := countingStore{newStore(t, record.Record{Key: "old", Value: []byte("old value")}), new(atomic.Int64)}
		_, text := serve(newRouter(t, s), "POST "+tt.route, tt.file)
		if !strings.Contains(text, tt.want) || s.created.Load() != tt.batched {
			t.Errorf("%s batches %d keys, and responds with %s, want %d and %s", tt.route, s.created.Load(), text,
				tt.batched, tt.want)
		}
	}
}
