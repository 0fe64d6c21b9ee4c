package consulkv

import (
	"context"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/folders"
	"ringkv/gateway/record"
	"ringkv/gateway/watch"
)

// Store and Watcher are released, and can't gain methods. This file has the methods that the handlers need
// besides, and finds them once.

// A transactor is a Store that has intents, and writes several keys atomically. *coordinator.Coordinator is
// one, and documents the methods.
type transactor interface {
	ChangeWithIntent(ctx context.Context, key string, intent coordinator.Intent,
		f func(held record.Record) (*record.Record, error)) (before, after record.Record, err error)
	Transact(ctx context.Context, t coordinator.Transaction) (record.Version, error)
}

// A folderCache has the folders that clients watch or list repeatedly. *watch.Watcher is one, and
// documents the methods.
type folderCache interface {
	Folder(ctx context.Context, spec folders.Spec,
		done func(watch.Summary) bool) (*folders.Snapshot, error)
	Cached(ctx context.Context, spec folders.Spec) (*folders.Snapshot, error)
	Current(ctx context.Context, spec folders.Spec, vital bool) (*folders.Snapshot, error)
}

func adapt(o Options) (transactor, folderCache) {
	cache, _ := o.Watcher.(folderCache)
	if t, ok := o.Store.(transactor); ok {
		return t, cache
	}
	return noTransactions{}, cache
}

// noTransactions is the transactor of a plain Store.
type noTransactions struct{}

func (noTransactions) ChangeWithIntent(context.Context, string, coordinator.Intent,
	func(record.Record) (*record.Record, error)) (before, after record.Record, err error) {
	return before, after, notSupported("this store has no locks, and no transactions on several keys that write")
}

func (noTransactions) Transact(context.Context, coordinator.Transaction) (record.Version, error) {
	return record.Version{}, notSupported("this store changes one key at a time")
}
