package authz

import (
	"context"

	"ringkv/gateway/core/watch"
	"ringkv/hashring/protocol/record"
)

// A Watcher serves clients' blocking queries, and their lists from the folder cache. It is safe for concurrent use.
type Watcher struct {
	waiter watch.Waiter
	cache  watch.FolderCache
}

// NewWatcher returns the Watcher in front of waiter. cache is nil for point-in-time reads, which have none.
func NewWatcher(waiter watch.Waiter, cache watch.FolderCache) *Watcher {
	return &Watcher{waiter, cache}
}

// HasCache reports whether the methods that return a Folder may be called.
func (w *Watcher) HasCache() bool { return w.cache != nil }

// Await reads a key once done accepts its record, or ctx has ended. The wait may outlast the client's permission, so
// authorize the key again before you send the record.
func (w *Watcher) Await(ctx context.Context, k Key, done func(record.Record) bool) (record.Record, error) {
	if err := k.checkRead(); err != nil {
		return record.Record{}, err
	}
	return w.waiter.Key(ctx, k.name, done)
}

// AwaitList returns once done accepts the summary of all keys with a prefix, or ctx has ended. A summary names no key,
// and as in Consul, the keys that a client may not read count for the index of its list.
func (w *Watcher) AwaitList(ctx context.Context, prefix string, done func(watch.Summary) bool) error {
	_, err := w.waiter.List(ctx, prefix, done)
	return err
}
