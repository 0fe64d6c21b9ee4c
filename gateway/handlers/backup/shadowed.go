package backup

import (
	"context"
	"net/url"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file is for the restore of a backup whose manifest has pins (see ownership.Patterns). Its keys under those were
// shadowed: clients saw Consul's values, and not the ones in the backup.

// parseShadowed sets the pins whose keys the import skips.
func (b *batch) parseShadowed(query url.Values) error {
	var include bool
	err := httpapi.ParseFlag(query, "include-shadowed", &include)
	if !include {
		b.shadowed = query["was-shadowed"]
	}
	return err
}

var errOldCopy = httpapi.NotSupported.WithDetail("this value is from a time when -consul-keys left the key to " +
	"Consul, so that clients saw another. To store it all the same, leave out was-shadowed")

// refuseOldCopy returns errOldCopy, unless the key would be left alone in any case.
func (b *batch) refuseOldCopy(ctx context.Context, key authz.Key, rec record.Record) (lineResult, error) {
	held, err := b.keys.Get(ctx, key, authz.ReadOptions{})
	if err != nil || (held.Exists() && !b.overwrite) {
		return keptOrDiffers(held, rec), err
	}
	return notDone, errOldCopy
}
