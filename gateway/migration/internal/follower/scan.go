package follower

import (
	"context"
	"iter"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/ownership"
	"ringkv/hashring/protocol/record"
)

// This file lists the keys that ringkv's nodes have in a folder, whoever owns them, for the checks that precede a change
// of owner.

// Scan yields, in pages, ringkv's keys in a folder for which wanted is true, except pinned keys. wanted must give the
// same answer for all keys that belong to one folder of the ownership table, so that Scan can skip unwanted folders.
func (f *Follower) Scan(ctx context.Context, view *ownership.View, folder string, wanted func(key string) bool,
	opt coordinator.ReadOptions) iter.Seq2[[]coordinator.Listed, error] {
	return func(yield func([]coordinator.Listed, error) bool) {
		scan := kv.Scanner{From: f.Store, Prefix: folder, Options: opt,
			Omit: func(key string) bool { return !wanted(key) || f.Current().IsPinned(key) }}
		for page, err := range scan.Pages(ctx) {
			if !yield(page.Keys, err) {
				return
			}
			if page.Next != "" && !wanted(page.Next) {
				scan.Seek(view.SkipEntry(page.Next))
			}
		}
	}
}

// FirstKey returns ringkv's first key in a folder for which wanted is true and that isn't pinned, or "" if there is
// none.
func (f *Follower) FirstKey(ctx context.Context, view *ownership.View, folder string, wanted func(key string) bool) (
	string, error,
) {
	return f.firstMatch(ctx, view, folder, wanted, func(coordinator.Listed) bool { return true })
}

// FirstStray returns the first key in a folder that a client has written in ringkv while Consul owned it, or "" if there
// is none. A key that can't be read counts as a stray.
func (f *Follower) FirstStray(ctx context.Context, view *ownership.View, marks ownership.Marks, folder string) (string, error) {
	return f.firstMatch(ctx, view, folder, func(key string) bool { return view.StoreOf(key) == ownership.Consul },
		func(k coordinator.Listed) bool { return f.IsStray(ctx, view, marks, k) })
}

// IsStray is ownership.View.IsStray for a listed key. It is also true if the key can't be read.
func (f *Follower) IsStray(ctx context.Context, view *ownership.View, marks ownership.Marks, k coordinator.Listed) bool {
	if !view.IsStray(record.Record{Key: k.Key, Version: k.Version}, marks) {
		return false // the version alone proves that the key is no stray, so its record needn't be read
	}
	rec, err := f.Store.Get(ctx, k.Key, consistent)
	return err != nil || view.IsStray(rec, marks)
}

// firstMatch is like FirstKey, but also skips the keys for which matches is false.
func (f *Follower) firstMatch(ctx context.Context, view *ownership.View, folder string, wanted func(key string) bool,
	matches func(coordinator.Listed) bool) (string, error) {
	for keys, err := range f.Scan(ctx, view, folder, wanted, consistent) {
		if err != nil {
			return "", tableError(err)
		}
		for _, k := range keys {
			if matches(k) {
				return k.Key, nil
			}
		}
	}
	return "", nil
}
