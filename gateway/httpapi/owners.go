package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"time"
)

// Owners knows which keys are Consul's.
//
// While a name is in -consul-keys, what ringkv has under it is shadowed: only /kv/ and the other routes that Consul
// lacks serve it. When the name leaves that flag, the key becomes the one that all clients see, and its earlier values
// must not pass for theirs.
type Owners interface {
	// InConsul returns what Consul has of the keys with a prefix: by -from-consul, and by -consul-keys.
	InConsul(ctx context.Context, prefix string) (moving, pinned []string, err error)
	// Await returns once the methods below know the cluster's state. Just after a start, they don't.
	Await(ctx context.Context) error
	// IsPinned reports whether some gateway has key in -consul-keys.
	IsPinned(key string) bool
	// PinnedUntil returns when a key, or any with a prefix, has last left -consul-keys. It is zero if none has.
	PinnedUntil(name string, isPrefix bool) time.Time
}

// AwaitOwners must precede Shadows and WasShadowed in a request that hasn't read or written a key yet.
//
// Deprecated: Use the methods of Router.Owners. ringkv's own routes ask one view of the ownership table instead.
func (r *Router) AwaitOwners(ctx context.Context) error {
	if r.Owners == nil {
		return nil
	}
	return r.Owners.Await(ctx)
}

// Shadows reports whether -consul-keys leaves a name to Consul.
//
// Deprecated: Use the methods of Router.Owners. ringkv's own routes ask one view of the ownership table instead.
func (r *Router) Shadows(key string) bool { return r.Owners != nil && r.Owners.IsPinned(key) }

// WasShadowed reports whether a key may have been shadowed at a time, and has left -consul-keys since, if only for a
// while. Nobody knows when a gateway without capability.EnforcedOwners got an entry of that flag, so that is any time
// before the entry's end.
//
// Deprecated: Use the methods of Router.Owners. ringkv's own routes ask one view of the ownership table instead.
func (r *Router) WasShadowed(key string, at time.Time) bool {
	return r.Owners != nil && at.Before(r.Owners.PinnedUntil(key, false))
}

// WarnIfShadowed tells a client that a response is about a shadowed key. Call it before WarnOfName, whose warning
// matters less.
func (r *Router) WarnIfShadowed(w http.ResponseWriter, key string) {
	if r.Owners != nil && r.Owners.IsPinned(key) {
		Warn(w, fmt.Sprintf("-consul-keys leaves the key %+.200q to Consul. This is about another key of that name, "+
			"in ringkv, which only /kv/ shows", key))
	}
}

// refuseIfShadowed refuses a write of a shadowed key, if its client has asked for that.
func (r *Router) refuseIfShadowed(req *http.Request, key string) error {
	if r.Owners == nil || req.Header["Ringkv-Refuse-Shadowed"] == nil {
		return nil
	}
	if err := r.Owners.Await(req.Context()); err != nil {
		return err
	}
	if r.Owners.IsPinned(key) {
		return NotSupported.WithDetail("-consul-keys keeps this key in Consul: use Consul's client")
	}
	return nil
}

// WarnIfWasShadowed tells a client that reads the history of a key or a prefix from a time when Consul may have had it.
func (r *Router) WarnIfWasShadowed(w http.ResponseWriter, name string, isPrefix bool, at time.Time) {
	if r.Owners == nil {
		return
	}
	if until := r.Owners.PinnedUntil(name, isPrefix); at.Before(until) {
		Warn(w, fmt.Sprintf("until %s, -consul-keys may have left some of these keys to Consul. Their history has "+
			"only what ringkv had under their names, and not the values that Consul's clients saw", until.UTC().Format(time.RFC3339)))
	}
}
