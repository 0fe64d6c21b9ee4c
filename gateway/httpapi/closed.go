package httpapi

import (
	"context"
	"net/http"

	"ringkv/gateway/formats/rebuild"
)

// This file has the router's part in a rebuilt cluster, which serves only the restore: see placement.Document.Closed.
// Cluster.Admit rejects all other requests for keys.

// ErrClosed is the error of a closed cluster.
var ErrClosed = NotRestored.WithDetail("this cluster was rebuilt, and serves no keys until they are restored: " + rebuild.Advice)

type whileClosedKey struct{}

// WhileClosed returns a context whose requests are admitted by a closed cluster, too.
func WhileClosed(ctx context.Context) context.Context {
	return context.WithValue(ctx, whileClosedKey{}, true)
}

// PassesWhileClosed reports whether ctx comes from WhileClosed.
func PassesWhileClosed(ctx context.Context) bool { return ctx.Value(whileClosedKey{}) != nil }

// admitRestore lets the requests of a restore into a closed cluster, and tells their client that it is closed.
func (r *Router) admitRestore(w http.ResponseWriter, req *http.Request) {
	if headerRestore.In(req.Header) != "" && r.IsClosed != nil && r.IsClosed() {
		w.Header().Set(rebuild.ClosedHeader, "true")
		*req = *req.WithContext(WhileClosed(req.Context()))
	}
}
