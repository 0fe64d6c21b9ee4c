package consulkv

import (
	"cmp"
	"context"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/internal/guard"
)

// maxDeletes is how many keys all recursive deletes together delete at a time. Each takes two round
// trips, so fewer would make them slow over a network. More could fill the nodes' write queues.
const maxDeletes = 512

// deleteAll deletes all keys that have a common prefix. It does nothing if the client may not write
// one of them. It spares ringkv's own keys: see guard.IsDeleted.
func (s *server) deleteAll(ctx context.Context, q *query) error {
	prefix, err := q.client.Prefix(ctx, guard.Write, q.key)
	if err != nil {
		return err
	}
	all, err := s.store.Whole(ctx, prefix)
	if err != nil {
		return err
	}
	for keys, err := range all.Pages(ctx) {
		group, ctx := errgroup.WithContext(ctx)
		for i := 0; i < keys.Len() && err == nil; i++ {
			if err = s.deleting.Acquire(ctx, 1); err == nil {
				group.Go(func() error {
					defer s.deleting.Release(1)
					return s.deleteKey(ctx, keys.Key(i))
				})
			}
		}
		if err := cmp.Or(group.Wait(), err); err != nil {
			return err
		}
	}
	return nil
}
