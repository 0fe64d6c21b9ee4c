package apply

import (
	"context"
	"maps"
	"net/http"
	"slices"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file has the condition ?no-other-keys. Versions alone can't tell a client that wants a folder to have exactly
// its keys that somebody has created another one.

var errTooManyOthers = httpapi.ValueTooLarge.WithDetail("the folder has too many keys for ?" + changeset.NoOtherKeys +
	": leave that out, or name a smaller folder")

// wholeFolder returns the tree that a request has to read besides its keys, if it has ?no-other-keys.
func wholeFolder(r *http.Request, folder string) (trees []kv.Tree, err error) {
	var wanted bool
	err = httpapi.ParseFlag(r.URL.Query(), changeset.NoOtherKeys, &wanted)
	if wanted {
		trees = []kv.Tree{{Prefix: folder}}
	}
	return trees, err
}

// otherKeys returns a conflict for each key in held that the request doesn't name, and that is no bystander.
func (s *Server) otherKeys(ctx context.Context, client authz.Client, folder string, named authz.Set,
	held map[string]record.Record, underIntent bool) (conflicts []changeset.Conflict, _ error) {
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(held)), func(key string) bool {
		_, isNamed := named[key]
		return isNamed || !held[key].Exists() || changeset.IsBystander(folder, held[key])
	})
	if len(others) == 0 {
		return nil, nil
	} else if len(others) > changeset.MaxKeys {
		return nil, errTooManyOthers
	}
	keys := authz.Set{}
	if err := authorize(ctx, client, keys, nil, others); err != nil {
		return nil, err
	}
	memory := s.values.OpenFor(ctx)
	defer memory.Close()
	// A list doesn't show locks, so the keys are read.
	read, err := s.store.Snapshot(ctx, client, keys, kv.ReadSet{Keys: others},
		authz.ReadOptions{UnderIntent: underIntent}, memory)
	if err != nil {
		return nil, snapshotProblem(err)
	}
	for _, key := range others {
		now := read.Held[key]
		if now.Exists() && !changeset.IsBystander(folder, now) {
			conflicts = append(conflicts, changeset.Conflict{Key: key, Version: now.Known()})
		}
	}
	return conflicts, nil
}
