package consulkv

import (
	"cmp"
	"context"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/access"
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
	scan := kv.Scanner{From: s.Store, Prefix: q.key, Omit: record.Protected, Check: check}
	if !q.client.Free() {
		if err := scan.DryRun(ctx); err != nil {
			return err
		}
	}
	for page, err := range scan.Pages(ctx) {
		group, ctx := errgroup.WithContext(ctx)
		for i := 0; i < len(page.Keys) && err == nil; i++ {
			if err = s.deleting.Acquire(ctx, 1); err == nil {
				group.Go(func() error {
					defer s.deleting.Release(1)
					return s.deleteKey(ctx, page.Keys[i].Key)
				})
			}
		}
		if err := cmp.Or(group.Wait(), err); err != nil {
			return err
		}
	}
	return nil
}
