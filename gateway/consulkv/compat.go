package consulkv

import (
	"context"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/guard"
	"ringkv/gateway/internal/pins"
	"ringkv/gateway/limits"
	"ringkv/gateway/watch"
)

// Store, Watcher and Migration are released, and can't gain methods. This file has the methods that the handlers
// need besides, and finds them once.

// extras has what a Store, Watcher or Migration may lack.
type extras struct {
	hasIntents, hasTransactions bool
	hasCache                    bool // point-in-time reads have none

	stalls stallAware  // may be nil
	disks  diskAware   // may be nil
	owners pins.Checks // may be nil
}

// The programs' Store and Watcher have all extras. Package migration asserts the same of its Migration.
var (
	_ guard.Intents      = (*coordinator.Coordinator)(nil)
	_ guard.Transactions = (*coordinator.Coordinator)(nil)
	_ stallAware         = (*coordinator.Coordinator)(nil)
	_ diskAware          = (*coordinator.Coordinator)(nil)
	_ guard.FolderCache  = (*watch.Watcher)(nil)
)

// guarded puts the Store and the Watcher behind the guard.
func guarded(o Options) (_ *guard.Store, e extras) {
	b := guard.Backend{Get: o.Store, List: o.Store, Snapshots: o.Store, Replace: o.Store, Change: o.Store,
		DeleteIf: o.Store, Await: o.Watcher}
	b.Intents, e.hasIntents = o.Store.(guard.Intents)
	b.Transactions, e.hasTransactions = o.Store.(guard.Transactions)
	b.Folders, e.hasCache = o.Watcher.(guard.FolderCache)
	e.stalls, _ = o.Store.(stallAware)
	e.disks, _ = o.Store.(diskAware)
	e.owners, _ = o.Migration.(pins.Checks)
	return guard.NewStore(b), e
}

// A stallAware Store tells a stall of the nodes from overload. *coordinator.Coordinator is one, and documents the method.
type stallAware interface {
	AcquireThroughStall(ctx context.Context, q *limits.Queue, n int) error
}

// A diskAware Store counts the nodes with full disks. *coordinator.Coordinator is one, and documents the method.
type diskAware interface{ FullDisks() int }

// hasFullDisks reports whether some node is known to have a full disk.
func (e *extras) hasFullDisks() bool { return e.disks != nil && e.disks.FullDisks() > 0 }

// checkWritten has to pass before a write is acknowledged.
func (e *extras) checkWritten(ctx context.Context, key string, prefix bool) error {
	if e.owners == nil {
		return nil
	}
	return e.owners.CheckWritten(ctx, key, prefix)
}

// checkStore refuses a transaction that needs more than one key's compare-and-set, if the Store lacks that.
func (e *extras) checkStore(writesSeveral bool) error {
	if writesSeveral && !e.hasTransactions {
		return notSupported("this store changes one key at a time")
	}
	if !e.hasIntents {
		return notSupported("this store has no locks, and no transactions on several keys that write")
	}
	return nil
}
