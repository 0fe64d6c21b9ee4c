package backup

import (
	"cmp"
	"context"
	"net/url"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulproxy"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file keeps an import from turning a shadowed value into the one that clients see: see httpapi.Owners. With the
// parameter include-shadowed, all lines are stored as /kv/ would.
//
//	the file is                                 the line
//	a backup in which the key was shadowed      is refused, unless the key still is
//	from before the key has left -consul-keys   creates the key, with a warning, but replaces no value

// An origin is what a client knows of its file, as from a backup's manifest.
type origin struct {
	made     time.Time        // zero if it is unknown
	shadowed consulproxy.Keys // the entries of -consul-keys at that time
}

func (o *origin) parse(query url.Values) (err error) {
	if o.shadowed = query["was-shadowed"]; o.shadowed.Check() != nil {
		return httpapi.BadRequest.WithDetail("was-shadowed is an entry of -consul-keys, such as locks/")
	}
	if query.Has("made") && o.made.UnmarshalText([]byte(query.Get("made"))) != nil {
		return httpapi.BadRequest.WithDetail("made is a time such as 2026-12-24T14:05:00Z")
	}
	return nil
}

var (
	errPinned = httpapi.NotSupported.WithDetail("this key is kept in Consul: see -consul-keys. " +
		"Import it with consul kv import, and leave it out here")
	errOldCopy = httpapi.NotSupported.WithDetail("this value may be from a time when -consul-keys left the key to " +
		"Consul, so that clients saw another. To store it all the same, add ?include-shadowed")
)

const doubtfulWarning = "the key %+.200q is stored, and clients see it. Its value is from before it left -consul-keys, " +
	"so it may be older than the one that Consul has"

// isPinned reports whether -consul-keys keeps a key out of this import. Only this gateway's own flag does so. As
// released, a node or gateway without the flag stores the shadowed key, and warns of it.
func (b *batch) isPinned(key string) bool {
	return b.pinned.Pin(key) == ownership.PinnedHere && !b.includeShadowed && !b.origin.shadowed.Has(key)
}

// isOldCopy reports whether a line's value was shadowed, and its key isn't.
func (b *batch) isOldCopy(key string) bool {
	return !b.includeShadowed && b.origin.shadowed.Has(key) && !b.pinned.IsPinned(key)
}

// mayBeOldCopy reports whether a line may be from before its key has left -consul-keys. Without the file's time it goes by
// the line's version, which only exports have.
func (b *batch) mayBeOldCopy(key string, written record.Version) bool {
	if b.includeShadowed || b.origin.made.IsZero() && written.IsZero() {
		return false
	}
	at := cmp.Or(b.origin.made, written.Time())
	if at.After(b.router.Now().Add(time.Minute)) { // a wrong clock has dated it, so it may be from any time
		at = time.Time{}
	}
	return b.pinned.WasPinned(key, at)
}

// refuseOldCopy returns errOldCopy, unless the key would be left alone in any case.
func (b *batch) refuseOldCopy(ctx context.Context, key authz.Key, rec record.Record) (lineResult, error) {
	held, err := b.keys.Get(ctx, key, authz.ReadOptions{})
	if err != nil || held.Exists() && !b.overwrite {
		return keptOrDiffers(held, rec), err
	}
	return notDone, errOldCopy
}

// writeDoubtful stores a value that may be an old copy, unless that would replace another.
func (b *batch) writeDoubtful(ctx context.Context, key authz.Key, rec record.Record) (lineResult, error) {
	result, err := b.create(ctx, key, rec)
	if err == nil && result == stored && !b.pinned.IsPinned(rec.Key) {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.doubtful = min(cmp.Or(b.doubtful, rec.Key), rec.Key)
	}
	if err != nil || result == stored || !b.overwrite {
		return result, err
	}
	held, err := b.keys.Get(ctx, key, authz.ReadOptions{})
	// Ignore the type: Consul stores none, so another type doesn't show that the line is an old copy.
	rec.Type = held.Type
	isSame := held.Exists() && held.SameValue(rec)
	if err != nil || isSame {
		return kept, err
	}
	return notDone, errOldCopy
}
