package consulkv

import (
	"context"
	"net/http"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/apply"
	"ringkv/gateway/internal/folders"
	"ringkv/gateway/internal/ownership"
	"ringkv/gateway/limits"
	"ringkv/gateway/record"
	"ringkv/gateway/watch"
)

// Store, Watcher and Migration are released, and can't gain methods. This file has the methods that the handlers
// need besides, and finds them once.

// extras has what a Store, Watcher or Migration may lack. Each field is nil then.
type extras struct {
	intents      intentStore
	transactions apply.Store
	cache        folderCache // point-in-time reads have none
	stalls       stallAware
	owners       ownerChecks
}

func extrasOf(o Options) (e extras) {
	e.intents, _ = o.Store.(intentStore)
	e.transactions, _ = o.Store.(apply.Store)
	e.cache, _ = o.Watcher.(folderCache)
	e.stalls, _ = o.Store.(stallAware)
	e.owners, _ = o.Migration.(ownerChecks)
	return e
}

// An intentStore is a Store that has intents. *coordinator.Coordinator is one, and documents the method.
type intentStore interface {
	ChangeWithIntent(ctx context.Context, key string, intent coordinator.Intent,
		f func(held record.Record) (*record.Record, error)) (before, after record.Record, err error)
}

// A stallAware Store tells a stall of the nodes from overload. *coordinator.Coordinator is one, and documents the method.
type stallAware interface {
	AcquireThroughStall(ctx context.Context, q *limits.Queue, n int) error
}

// A folderCache has the folders that clients watch or list repeatedly. *watch.Watcher is one, and
// documents the methods.
type folderCache interface {
	Folder(ctx context.Context, spec folders.Spec,
		done func(watch.Summary) bool) (*folders.Snapshot, error)
	Cached(ctx context.Context, spec folders.Spec) (*folders.Snapshot, error)
	Current(ctx context.Context, spec folders.Spec, vital bool) (*folders.Snapshot, error)
}

// ownerChecks are for keys that change their store by a flag. *migration.Migration has them, and documents the methods.
type ownerChecks interface {
	CheckAcquire(r *http.Request, key, session string) error
	ServePinned(w http.ResponseWriter, r *http.Request, key string, forward httpapi.Handler) error
	CheckWritten(ctx context.Context, key string, prefix bool) error
	CurrentView() *ownership.View
	CheckPins(ctx context.Context, key string) error
}

// checkWritten has to pass before a write is acknowledged.
func (e *extras) checkWritten(ctx context.Context, key string, prefix bool) error {
	if e.owners == nil {
		return nil
	}
	return e.owners.CheckWritten(ctx, key, prefix)
}

// checkStore refuses a transaction that needs more than one key's compare-and-set, if the Store lacks that.
func (e *extras) checkStore(writesSeveral bool) error {
	if writesSeveral && e.transactions == nil {
		return notSupported("this store changes one key at a time")
	}
	if e.intents == nil {
		return notSupported("this store has no locks, and no transactions on several keys that write")
	}
	return nil
}
