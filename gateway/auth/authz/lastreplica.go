package authz

import (
	"context"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
)

// FromLastReplicas returns a Store for one request, whose reads all have ReadOptions.LastReplica. It has only Get, Scan
// and NewFetcher, so nothing that it reads can reach a cache or a write.
func (s *Store) FromLastReplicas(bound *coordinator.StalenessBound) *Store {
	from := lastReplicas{s, bound}
	return NewStore(Backend{Get: from, List: from})
}

type lastReplicas struct {
	store *Store
	bound *coordinator.StalenessBound
}

// Get implements kv.Getter.
func (l lastReplicas) Get(ctx context.Context, key string, opt ReadOptions) (record.Record, error) {
	opt.LastReplica = l.bound
	return l.store.backend.Get.Get(ctx, key, opt)
}

// List implements kv.Lister.
func (l lastReplicas) List(ctx context.Context, prefix, after string, limit int, opt ReadOptions) (
	coordinator.Page, error,
) {
	opt.LastReplica = l.bound
	return l.store.backend.List.List(ctx, prefix, after, limit, opt)
}
