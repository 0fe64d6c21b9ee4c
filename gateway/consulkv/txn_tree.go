package consulkv

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/access"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/record"
)

// This file has get-tree and delete-tree. A tree is read like the checked keys: twice, until nothing has
// changed. The keys of delete-tree are listed beforehand and get intents, so the read must find no others.

// treeTries is how often a transaction begins again because a tree that it deletes has grown.
const treeTries = 8

var errTreeGrew = errors.New("a tree has got a new key")

// deletes returns the first delete-tree that has key, or -1.
func (t *transaction) deletes(key string) int {
	return slices.IndexFunc(t.ops, func(op *consul.TxnOp) bool {
		return op.KV.Verb == consul.KVDeleteTree && strings.HasPrefix(key, op.KV.Key) &&
			!record.Protected(key) && !record.Hidden(op.KV.Key, key)
	})
}

// deletesAnyOf reports whether a delete-tree has one of the keys with a value.
func (t *transaction) deletesAnyOf(held map[string]record.Record) bool {
	if t.has(consul.KVDeleteTree) {
		for key, rec := range held {
			if rec.Exists() && t.deletes(key) >= 0 {
				return true
			}
		}
	}
	return false
}

// keysToWrite returns the named keys, and those that the trees of delete-tree have now: sorted, each once.
func (s *server) keysToWrite(ctx context.Context, t *transaction, named []string) ([]string, error) {
	keys := slices.Clone(named)
	for _, op := range t.ops {
		if op.KV.Verb != consul.KVDeleteTree {
			continue
		}
		scan := kv.Scanner{From: s.Store, Prefix: op.KV.Key, Omit: record.Protected}
		for page, err := range scan.Pages(ctx) {
			if err != nil {
				return nil, err
			}
			keys = append(keys, coordinator.Keys(page.Keys)...)
			slices.Sort(keys)
			if keys = slices.Compact(keys); len(keys) > coordinator.MaxTransactionKeys {
				return nil, tooLarge("Transaction is too large: with delete-tree, it would write more than %d "+
					"keys. Use DELETE ?recurse, which isn't atomic", coordinator.MaxTransactionKeys)
			}
		}
	}
	return keys, t.authorizeDeleteTrees(ctx, keys)
}

// authorizeDeleteTrees fails each delete-tree unless the client may write its prefix, and those of the
// keys that it has. That is the rule of DELETE ?recurse.
func (t *transaction) authorizeDeleteTrees(ctx context.Context, keys []string) error {
	for i, op := range t.ops {
		if op.KV.Verb != consul.KVDeleteTree || t.client.Free() {
			continue
		}
		check, err := t.client.AuthorizePrefix(ctx, access.Write, op.KV.Key, nil)
		if err == nil {
			err = check(ctx, slices.DeleteFunc(slices.Clone(keys),
				func(key string) bool { return !strings.HasPrefix(key, op.KV.Key) }))
		}
		if denied, ok := errors.AsType[*access.Error](err); ok && errors.Is(err, access.ErrDenied) {
			t.invalid = true
			t.fail(i, "%s", denied.Consul)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// authorizeGetTrees finds out which of the keys get-tree has to leave out, as a list would.
func (t *transaction) authorizeGetTrees(ctx context.Context, held map[string]record.Record) error {
	if t.client.Free() || !t.has(consul.KVGetTree) {
		return nil
	}
	keys := slices.Sorted(maps.Keys(held))
	may, err := t.client.Which(ctx, access.Read, keys)
	if err != nil {
		return err
	}
	t.unreadable, t.filtered = map[string]bool{}, false
	for i, key := range keys {
		t.unreadable[key] = !may.Has(i)
	}
	return nil
}
