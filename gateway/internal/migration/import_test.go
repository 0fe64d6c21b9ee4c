package migration_test

import (
	"context"
	"net/http"
	"testing"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/record"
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

const batchedKey = "app/batched"

func TestNoBatchWritesAKeyOfConsul(t *testing.T) {
	inWorld(t, func(w *world) {
		w.gateway("app/").want(`POST /import {"key":"app/batched","value":"1"}`, http.StatusNotImplemented)
		if held := w.nodes.Held(batchedKey); held.Exists() {
			t.Errorf("ringkv has stored %+v", held)
		}
	})
}
