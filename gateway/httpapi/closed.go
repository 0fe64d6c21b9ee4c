package httpapi

import (
	"context"
	"errors"
	"net/http"

	"ringkv/gateway/formats/rebuild"
)

// This file has the errors of keys that wait for a restore, and the router's part in a rebuilt cluster, which serves only the
// restore: see placement.Document.Closed. Cluster.Admit rejects all other requests for keys.

var (
	// ErrClosed is the error for all keys of a closed cluster.
	ErrClosed = NotRestored.WithDetail("this cluster was rebuilt, and serves no keys until they are restored: " + rebuild.Advice)
	// ErrOwnerUnknown is the error for the keys of one folder whose owner is ownership.Unknown. A restore gets it, too.
	ErrOwnerUnknown = NotRestored.WithDetail("Consul may have only old copies of these keys, since the cluster has " +
		"lost its nodes, or Consul has gone back to a snapshot. After a loss, run ringkv restore. ringkv folders says more")
)

type whileClosedKey struct{}

// WhileClosed returns a context whose requests are admitted by a closed cluster, too.
func WhileClosed(ctx context.Context) context.Context {
	return context.WithValue(ctx, whileClosedKey{}, true)
}

// PassesWhileClosed reports whether ctx comes from WhileClosed.
func PassesWhileClosed(ctx context.Context) bool { return ctx.Value(whileClosedKey{}) != nil }

// admitRestore lets the requests of a restore into a closed cluster, and tells their client that it is closed. It asks
// Cluster.Admit, since that waits for the placement in a program that has just started.
func (r *Router) admitRestore(w http.ResponseWriter, req *http.Request) {
	if headerRestore.In(req.Header) != "" && r.Cluster != nil && errors.Is(r.Cluster.Admit(req.Context()), ErrClosed) {
		w.Header().Set(rebuild.ClosedHeader, "true")
		*req = *req.WithContext(WhileClosed(req.Context()))
	}
}
