package backup

import (
	"context"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/record"
)

// rehearsing returns a server whose imports decide and count as those of s do, and store nothing. It has a route of
// its own, since an older gateway would ignore a parameter, and write.
func (s *server) rehearsing() *server {
	dry := *s
	dry.keys = rehearsal{s.keys}
	dry.replace = replacerOf(dry.keys)
	return &dry
}

// A rehearsal is a Store whose writes only check their conditions.
type rehearsal struct{ Store }

func (r rehearsal) Put(ctx context.Context, rec record.Record) (record.Version, error) {
	return r.PutIf(ctx, rec, func(record.Record) bool { return true })
}

func (r rehearsal) PutIf(ctx context.Context, rec record.Record, holds coordinator.Condition) (record.Version, error) {
	present, err := r.Get(ctx, rec.Key, coordinator.ReadOptions{})
	if err == nil && !holds(present) {
		err = coordinator.ErrPreconditionFailed
	}
	return record.Version{}, err
}
