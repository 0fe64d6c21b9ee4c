package backup

import (
	"bytes"
	"cmp"
	"context"
	"net/url"
	"slices"

	"ringkv/gateway/consulproxy"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
)

// This file keeps an import from turning a shadowed value into the one that clients see: see httpapi.Owners. With the
// parameter include-shadowed, all lines are stored as /kv/ would.
//
//	the value was      the key is shadowed now    it isn't
//	shadowed           stored                     refused
//	perhaps shadowed   refused                    stored with a warning if the key is new, else refused
//	not shadowed       refused                    stored

// An origin is what a client knows of its file.
type origin struct {
	isKnown  bool
	shadowed consulproxy.Keys // the entries of -consul-keys when the file was made
}

// parseOrigin reads the parameter was-shadowed. An empty one says that there was no entry.
func parseOrigin(query url.Values) origin {
	entries, isKnown := query["was-shadowed"]
	return origin{isKnown, slices.DeleteFunc(entries, func(entry string) bool { return entry == "" })}
}

var (
	errPinned = httpapi.NotSupported.WithDetail("this key is kept in Consul: see -consul-keys. " +
		"Import it with consul kv import, and leave it out here")
	errOldCopy = httpapi.NotSupported.WithDetail("this value may be from a time when -consul-keys left the key to " +
		"Consul, so that clients saw another. To store it all the same, add ?include-shadowed")
)

const doubtfulWarning = "the key %+.200q is stored, and clients see it. Its value is from before it left -consul-keys, " +
	"so it may be older than the one that Consul has"

// isPinned reports whether -consul-keys keeps a key out of this import.
func (b *batch) isPinned(key string) bool {
	return b.inConsul(key) && !b.includeShadowed && !b.origin.shadowed.Has(key)
}

// isOldCopy reports whether a line's value was shadowed, and its key isn't.
func (b *batch) isOldCopy(key string) bool {
	return !b.includeShadowed && b.origin.shadowed.Has(key) && !b.inConsul(key) && !b.router.Shadows(key)
}

// mayBeOldCopy is isOldCopy for a file of unknown origin. It goes by the version in the line, which only exports have.
func (b *batch) mayBeOldCopy(key string, written record.Version) bool {
	return !b.includeShadowed && !b.origin.isKnown && !written.IsZero() && b.router.WasShadowed(key, written.Time())
}

// refuseOldCopy returns errOldCopy, unless the key would be left alone in any case.
func (b *batch) refuseOldCopy(ctx context.Context, key string) (lineResult, error) {
	held, err := b.keys.Get(ctx, key, coordinator.ReadOptions{})
	if err != nil || held.Exists() && !b.overwrite {
		return kept, err
	}
	return notDone, errOldCopy
}

// writeDoubtful stores a value that may be an old copy, unless that would replace another.
func (b *batch) writeDoubtful(ctx context.Context, rec record.Record) (lineResult, error) {
	result, err := b.create(ctx, rec)
	if err == nil && result == stored {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.doubtful = min(cmp.Or(b.doubtful, rec.Key), rec.Key)
	}
	if err != nil || result == stored || !b.overwrite {
		return result, err
	}
	held, err := b.keys.Get(ctx, rec.Key, coordinator.ReadOptions{})
	isSame := held.Exists() && bytes.Equal(held.Value, rec.Value) && held.Flags == rec.Flags && held.Expires == rec.Expires
	if err != nil || isSame {
		return kept, err
	}
	return notDone, errOldCopy
}
