package authz

import (
	"context"
	"errors"
	"maps"
	"slices"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
)

// This file reads or writes several keys at one moment.

// Transaction and Intent spare handlers the import of package coordinator.
type (
	Transaction = coordinator.Transaction
	Intent      = coordinator.Intent
)

// OldValues is a Transaction's Memory that charges a request's account, and so its client's share. Use the account of
// the request's body: a client with a single account may take all memory that is free.
type OldValues struct{ Account *limits.Account }

// Take takes n bytes, or returns *limits.Exceeded.
func (o OldValues) Take(n int) error { return o.Account.Grow(n) }

// Give gives back n bytes.
func (o OldValues) Give(n int) { o.Account.Shrink(n) }

// Transact runs a transaction, provided that keys has each of its keys as writable.
func (s *Store) Transact(ctx context.Context, keys Set, t Transaction) (record.Version, error) {
	if err := keys.check(t.Keys, Key.checkWrite); err != nil {
		return record.Version{}, err
	}
	return s.backend.Transact(ctx, t)
}

// ErrTooManyKeys is the error of Reader.Collect.
var ErrTooManyKeys = errors.New("the prefix has more keys than a transaction may write")

// Collect returns all keys with a prefix, for a transaction.
func (r *Reader) Collect(ctx context.Context, p Prefix) (keys []Key, _ error) {
	for list, err := range r.newWhole(p).Pages(ctx) {
		if err != nil {
			return nil, err
		} else if len(keys)+list.Len() > record.MaxTransactionKeys {
			return nil, ErrTooManyKeys
		}
		for i := range list.Len() {
			keys = append(keys, list.Key(i))
		}
	}
	return keys, nil
}

// A Snapshot is what some keys held at one moment.
type Snapshot struct {
	// Held has the single keys, and those keys of the trees that the client may read.
	Held map[string]record.Record
	// Filtered has the trees that have other keys, too.
	Filtered []kv.Tree
}

// Snapshot is kv.Snapshot for a client, provided that keys has the single keys of set.
func (r *Reader) Snapshot(ctx context.Context, c Client, keys Set, set kv.ReadSet, opt ReadOptions,
	mem *limits.Account) (Snapshot, error) {
	if err := keys.check(set.Keys, Key.checkRead); err != nil {
		return Snapshot{}, err
	}
	held, err := kv.Snapshot(ctx, r.from, set, opt, mem)
	if err != nil {
		return Snapshot{}, err
	}
	snapshot := Snapshot{Held: held}
	if len(set.Trees) == 0 {
		return snapshot, nil
	}
	names := slices.DeleteFunc(slices.Collect(maps.Keys(held)), func(name string) bool { return !keys[name].Denied() })
	if !c.Unrestricted() {
		slices.Sort(names) // verdicts are cached for a list in its order
	}
	may, err := c.which(ctx, Read, names)
	if err != nil {
		return Snapshot{}, err
	}
	for i, name := range names {
		if may.Has(i) {
			continue
		}
		for _, tree := range set.Trees {
			if held[name].Exists() && has(tree, name) && !slices.Contains(snapshot.Filtered, tree) {
				snapshot.Filtered = append(snapshot.Filtered, tree)
			}
		}
		delete(held, name)
	}
	return snapshot, nil
}

// has reports whether a tree has a key. A tree is read without values only in order to delete it.
func has(tree kv.Tree, name string) bool {
	if tree.Values {
		return IsListed(tree.Prefix, name)
	}
	return IsDeleted(tree.Prefix, name)
}
