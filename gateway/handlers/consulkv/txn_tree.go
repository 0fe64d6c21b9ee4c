package consulkv

import (
	"context"
	"errors"
	"slices"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file has get-tree and delete-tree. A tree is read like the checked keys: twice, until nothing has
// changed. The keys of delete-tree are listed beforehand and get intents, so the read must find no others.

// treeTries is how often a transaction begins again because a tree that it deletes has grown.
const treeTries = 8

var errTreeGrew = errors.New("a tree has got a new key")

// deletes reports whether a delete-tree has key.
func (t *transaction) deletes(key string) bool {
	return slices.ContainsFunc(t.ops, func(op *consul.TxnOp) bool {
		return op.KV.Verb == consul.KVDeleteTree && authz.IsDeleted(op.KV.Key, key)
	})
}

// deletesAnyOf reports whether a delete-tree has one of the keys with a value, even one that the client may not read.
func (t *transaction) deletesAnyOf(read authz.Snapshot) bool {
	if t.has(consul.KVDeleteTree) {
		for key, rec := range read.Held {
			if rec.Exists() && t.deletes(key) {
				return true
			}
		}
		return slices.ContainsFunc(read.Filtered, func(tree kv.Tree) bool { return !tree.Values })
	}
	return false
}

// authorizeDeleteTrees fails each delete-tree unless the client may write its prefix.
func (t *transaction) authorizeDeleteTrees(ctx context.Context) error {
	for i, op := range t.ops {
		if op.KV.Verb != consul.KVDeleteTree {
			continue
		}
		prefix, err := t.client.Tree(ctx, op.KV.Key)
		if err := t.failIfDenied(i, err); err != nil {
			return err
		}
		t.deleteTrees = append(t.deleteTrees, deleteTree{i, prefix})
	}
	return nil
}

// A deleteTree is an operation whose prefix is authorized.
type deleteTree struct {
	index  int // in transaction.ops
	prefix authz.Prefix
}

// failIfDenied fails an operation if err is a denial, and returns any other error.
func (t *transaction) failIfDenied(index int, err error) error {
	if !authz.IsDenied(err) {
		return err
	}
	t.invalid, t.denied = true, append(t.denied, t.ops[index])
	t.fail(index, "%s", httpapi.ProblemOf(err).Consul)
	return nil
}

// keysToWrite returns the named keys, and those that the trees of delete-tree have now: sorted, each once. It fails a
// delete-tree unless the client may write all its keys, which is the rule of DELETE ?recurse.
func (s *server) keysToWrite(ctx context.Context, t *transaction, named []string) ([]string, error) {
	names := slices.Clone(named)
	for _, tree := range t.deleteTrees {
		keys, err := s.store.Collect(ctx, tree.prefix)
		t.keys.Add(keys...)
		for _, key := range keys {
			names = append(names, key.Name())
		}
		slices.Sort(names)
		if names = slices.Compact(names); len(names) > record.MaxTransactionKeys || errors.Is(err, authz.ErrTooManyKeys) {
			return nil, tooLarge("Transaction is too large: with delete-tree, it would write more than %d "+
				"keys. Use DELETE ?recurse, which has no such limit", record.MaxTransactionKeys)
		} else if err := t.failIfDenied(tree.index, err); err != nil {
			return nil, err
		}
	}
	return names, nil
}
