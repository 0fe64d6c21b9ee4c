package consulkv

import (
	"cmp"
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/access"
	"ringkv/gateway/coordinator"
)

// maxDeletes is how many keys all recursive deletes together delete at a time. Each takes two round
// trips, so fewer would make them slow over a network. More could fill the nodes' write queues.
const maxDeletes = 512

// deleteAll deletes all keys that have a common prefix. It does nothing if the client may not write
// one of them.
func (s *server) deleteAll(ctx context.Context, q *query) error {
	if err := q.client.MayAll(ctx, access.Write, q.key); err != nil {
		return err
	}
	if !q.client.Free() {
		if err := s.eachPage(ctx, q, func([]coordinator.Listed) error { return nil }); err != nil {
			return err
		}
	}
	return s.eachPage(ctx, q, func(keys []coordinator.Listed) error {
		group, ctx := errgroup.WithContext(ctx)
		for _, k := range keys {
			if err := s.deleting.Acquire(ctx, 1); err != nil {
				return cmp.Or(group.Wait(), err)
			}
			group.Go(func() error {
				defer s.deleting.Release(1)
				_, _, err := s.Store.Delete(ctx, k.Key)
				return err
			})
		}
		return group.Wait()
	})
}

// eachPage calls do with all keys that have a common prefix, if the client may write them.
func (s *server) eachPage(ctx context.Context, q *query,
	do func([]coordinator.Listed) error) error {
	for after := ""; ; {
		page, err := s.Store.List(ctx, q.key, after, pageSize, consistent)
		if err != nil {
			return err
		}
		may, err := q.client.Which(ctx, access.Write, coordinator.Keys(page.Keys))
		if err == nil && slices.Contains(may, false) {
			err = q.client.LacksAll(access.Write, q.key) // as Consul says it: the key itself is a secret
		}
		if err == nil {
			err = do(page.Keys)
		}
		if after = page.Next; err != nil || after == "" {
			return err
		}
	}
}
