package cdc

import (
	"context"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/asof"
)

// This file reads the values of changed keys with a list, where most keys of a range have changed, as after an undo. A
// listed value costs a fraction of a single read, and is as current.

const (
	// minListedKeys is the least number of changed keys for which a list is tried.
	minListedKeys = 32
	// A list goes on while at least one of sparseShare keys has changed.
	sparseShare = 4
)

// listValues gives records to the first n of some sorted keys, as far as one page of a list has them. newest has each
// key's last line of history. If the list isn't worth going on with, n is the number of all keys.
func (r *Reader) listValues(ctx context.Context, keys []coordinator.Listed, newest map[string]asof.Line) (n int, _ error) {
	wanted := 0
	for _, k := range keys[1:] { // a list can only begin behind a key, so the first one is read singly
		if !newest[k.Key].Deleted { // a list has no tombstones
			wanted++
		}
	}
	if wanted < minListedKeys {
		return len(keys), nil
	}
	page, err := r.Store.List(ctx, r.Folder, keys[0].Key, wanted, coordinator.ReadOptions{Values: true})
	if err != nil {
		return 0, err
	}
	found := 0
	for _, listed := range page.Keys {
		for n < len(keys) && keys[n].Key < listed.Key {
			n++
		}
		if n < len(keys) && keys[n].Key == listed.Key && listed.Record != nil {
			keys[n] = listed
			n, found = n+1, found+1
		}
	}
	if found == 0 || found*sparseShare < len(page.Keys) {
		return len(keys), nil
	}
	return n, nil
}
