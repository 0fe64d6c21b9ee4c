package migration

import (
	"context"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/ownership"
	"ringkv/gateway/record"
)

// This file deletes what ringkv has of a key in one of Consul's folders, for an erasure.

var errAdopting = httpapi.Conflict.WithDetail("ringkv adopt is copying this key's folder from Consul: erase again when " +
	"ringkv folders shows no move")

// DeleteOldCopy deletes ringkv's old copy or stray of a key in a folder that Consul owns. It does nothing if ringkv
// owns the key, or if the key is pinned, since /kv/ then serves ringkv's value. It fails during an adoption, and if the
// key's owner is unknown.
func (g Guarded) DeleteOldCopy(ctx context.Context, key string) error {
	view, err := g.m.View(ctx)
	if err != nil || !view.NeedsGuard(ownership.Key(key)) {
		return err
	}
	isOld, err := g.isOldCopy(ctx, key)
	if err != nil || !isOld {
		return err
	}
	held, err := g.m.opt.Store.Get(ctx, key, coordinator.ReadOptions{})
	if err != nil || !held.Exists() {
		return err
	}
	// An adoption doesn't write a key whose old copy equals Consul's value, so a plain deletion that arrives late would
	// delete the adopted key. A transaction checks the owner while its intent stands. An adoption that begins later meets
	// that intent, and waits for the transaction or aborts it.
	_, err = g.m.opt.Store.Transact(ctx, coordinator.Transaction{Keys: []string{key}, MaxBytes: maxDeletionBytes,
		Decide: func(map[string]record.Record) ([]record.Record, error) {
			if isOld, err := g.isOldCopy(ctx, key); err != nil || !isOld {
				return nil, err
			}
			return []record.Record{{Key: key, Deleted: true}}, nil
		}})
	return err
}

// maxDeletionBytes is enough for the decision of a transaction that deletes one key, even if JSON escapes all of its name.
const maxDeletionBytes = 16 * httpapi.MaxKey

// isOldCopy reads the ownership table, and reports whether no client can read ringkv's record of a key.
func (g Guarded) isOldCopy(ctx context.Context, key string) (bool, error) {
	view, err := g.m.follower.Read(ctx)
	if err != nil || view.IsServedByRingkv(key) {
		return false, err
	}
	at := view.Locate(ownership.Key(key))
	if err := refusalFor(at); err != nil {
		return false, err
	}
	if at.Moving {
		return false, errAdopting
	}
	return true, nil
}
