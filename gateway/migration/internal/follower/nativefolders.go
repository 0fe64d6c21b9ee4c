package follower

import (
	"context"
	"errors"
	"net/http"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/wire"
)

// This file lets a cluster that has keys already begin a migration with -from-consul '*'. A top folder that has keys in
// ringkv, and none in Consul, is adopted without copying. That happens before the root folder is entered, so no request
// for such a folder fails meanwhile. A folder that the flag names is never adopted like this, since the operator wants
// it in Consul.

// adoptNativeFolders adds the top folders that only ringkv has to the ownership table t, which has no root folder yet,
// and returns the table afterwards. If any key of ringkv would still be hidden, it changes nothing.
func (f *Follower) adoptNativeFolders(ctx context.Context, t *ownership.Table) (*ownership.Table, error) {
	native, err := f.findNativeFolders(ctx, t)
	if err != nil || len(native) == 0 {
		return t, err
	}
	isStored := false
	edited, err := f.Edit(ctx, func(stored *ownership.Table) bool {
		isStored = stored.Version == t.Version
		if !isStored {
			return false
		}
		turn := stored.Folders.LastTurn() + 1
		for folder, index := range native { // Since stays zero, because the nodes have all of the folder's history.
			stored.Folders[folder] = ownership.Entry{In: ownership.Ringkv, Turn: turn, ConsulIndex: index, NoCopy: true}
		}
		stored.Move = nil // cancel any running move, because its mover has taken the same turn
		return true
	})
	if err != nil {
		return nil, tableError(err)
	}
	if !isStored {
		return nil, errEntering
	}
	return edited, nil
}

// findNativeFolders returns the top folders of the keys that t would give to Consul, each with the index at which Consul
// had no key there. It returns a HiddenKeyError for any other such key.
func (f *Follower) findNativeFolders(ctx context.Context, t *ownership.Table) (map[string]uint64, error) {
	view, native := ownership.NewView(t, f.Flags), map[string]uint64{}
	hasOwner := func(key string) bool {
		_, _, hasEntry := t.Folders.Of(key)
		return hasEntry || view.StoreOf(key) != ownership.Consul
	}
	scan := kv.Scanner{From: f.Store, Options: consistent,
		Omit: func(key string) bool { return hasOwner(key) || view.IsPinned(key) }}
	for page, err := range scan.Pages(ctx) {
		if err != nil {
			return nil, tableError(err)
		}
		for _, k := range page.Keys {
			folder := topFolder(k.Key)
			if _, isKnown := native[folder]; isKnown {
				continue
			}
			if native[folder], err = f.checkNotInConsul(ctx, folder, k.Key); err != nil {
				return nil, err
			}
		}
		if _, isKnown := native[topFolder(page.Next)]; isKnown {
			scan.Seek(wire.Behind(topFolder(page.Next)))
		} else if page.Next != "" && hasOwner(page.Next) {
			scan.Seek(view.SkipEntry(page.Next))
		}
	}
	return native, nil
}

// checkNotInConsul returns an index at which Consul had no key in the top folder of one of ringkv's keys.
func (f *Follower) checkNotInConsul(ctx context.Context, folder, key string) (index uint64, _ error) {
	if folder == "" || keyname.CheckPath(folder) != nil {
		return 0, &HiddenKeyError{"", key}
	}
	hasKeys, index, err := f.Own.HasKeys(ctx, folder)
	switch {
	case hasKeys || isRejection(err):
		return 0, &HiddenKeyError{"", key}
	case err != nil: // The error may name the folder, which a client mustn't learn.
		return 0, httpapi.NotReadyf("can't tell whether -from-consul would hide keys, since Consul doesn't respond")
	}
	return index, nil
}

// topFolder returns the first segment of a key with its slash, or "" if the key is in no folder.
func topFolder(key string) string { return key[:strings.Index(key, "/")+1] }

// isRejection reports whether Consul has rejected the token or the name for good.
func isRejection(err error) bool {
	status, ok := errors.AsType[consul.StatusError](err)
	return ok && status.Code/100 == 4 && status.Code != http.StatusTooManyRequests
}
