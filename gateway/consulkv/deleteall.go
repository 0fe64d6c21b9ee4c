package consulkv

import (
	"cmp"
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/access"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/record"
)

// maxDeletes is how many keys all recursive deletes together delete at a time. Each takes two round
// trips, so fewer would make them slow over a network. More could fill the nodes' write queues.
const maxDeletes = 512

// deleteAll deletes all keys that have a common prefix. It does nothing if the client may not write
// one of them. It spares hidden keys, which lists leave out, and always protected ones.
func (s *server) deleteAll(ctx context.Context, q *query) error {
	check, err := q.client.AuthorizePrefix(ctx, access.Write, q.key, nil)
	if err != nil {
		return err
	}
	if !q.client.Free() {
		dryRun := func([]coordinator.Listed) error { return nil }
		if err := s.eachPage(ctx, q, check, dryRun); err != nil {
			return err
		}
	}
	return s.eachPage(ctx, q, check, func(keys []coordinator.Listed) error {
		group, ctx := errgroup.WithContext(ctx)
		for _, k := range keys {
			if err := s.deleting.Acquire(ctx, 1); err != nil {
				return cmp.Or(group.Wait(), err)
			}
			group.Go(func() error {
				defer s.deleting.Release(1)
				return s.deleteKey(ctx, k.Key)
			})
		}
		return group.Wait()
	})
}

// eachPage calls do with each page of the keys that have a common prefix, if it passes check.
func (s *server) eachPage(ctx context.Context, q *query, check access.KeyCheck,
	do func([]coordinator.Listed) error) error {
	scan := kv.Scanner{From: s.Store, Prefix: q.key}
	for page, err := range scan.Pages(ctx) {
		keys := slices.DeleteFunc(page.Keys, func(k coordinator.Listed) bool { return record.Protected(k.Key) })
		if err == nil {
			err = check(ctx, coordinator.Keys(keys))
		}
		if err == nil {
			err = do(keys)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
