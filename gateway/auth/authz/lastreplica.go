package authz

import (
	"context"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/protocol/record"
)

// FromLastReplicas returns a Reader for one request, whose reads all have ReadOptions.LastReplica.
func (r *Reader) FromLastReplicas(bound *coordinator.StalenessBound) *Reader {
	return NewReader(lastReplicas{r.from, bound})
}

type lastReplicas struct {
	from  kv.Reader
	bound *coordinator.StalenessBound
}

// Get implements kv.Getter.
func (l lastReplicas) Get(ctx context.Context, key string, opt ReadOptions) (record.Record, error) {
	opt.LastReplica = l.bound
	return l.from.Get(ctx, key, opt)
}

// List implements kv.Lister.
func (l lastReplicas) List(ctx context.Context, prefix, after string, limit int, opt ReadOptions) (
	coordinator.Page, error,
) {
	opt.LastReplica = l.bound
	return l.from.List(ctx, prefix, after, limit, opt)
}
