package backup

import (
	"context"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/guard"
	"ringkv/gateway/record"
)

// rehearsing returns a server whose imports decide and count as those of s do, and store nothing. It has a route of
// its own, since an older gateway would ignore a parameter, and write.
func (s *server) rehearsing(store Store) *server {
	dry, keys := *s, rehearsal{store}
	dry.keys = guard.NewStore(guard.Backend{Get: keys, PutIf: keys, Replace: replaceByPutIf{keys}})
	return &dry
}

// A rehearsal is a Store whose PutIf only checks its condition.
type rehearsal struct{ Store }

func (r rehearsal) PutIf(ctx context.Context, rec record.Record, holds coordinator.Condition) (record.Version, error) {
	present, err := r.Get(ctx, rec.Key, coordinator.ReadOptions{})
	if err == nil && !holds(present) {
		err = coordinator.ErrPreconditionFailed
	}
	return record.Version{}, err
}
