package httpapi

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/gin-gonic/gin"
)

// Below returns a router for paths behind a prefix and one more part, which each request chooses:
//
//	GET /at/1766585107/kv/a    with Below("/at/", "TIME"): /kv/a, and Base is /at/1766585107
//
// It serves the same clients under the same limits, which MountKV has set. The name stands for the
// part in metrics.
func (r *Router) Below(prefix, name string) *Router {
	in := &Router{Whom: r.Whom, metrics: r.metrics.below(prefix + name),
		values: r.values, log: r.log}
	in.build()
	r.bare.Any(prefix+behind[1:], func(c *gin.Context) {
		in.ServeHTTP(c.Writer, below(c.Request, prefix))
	})
	return in
}

type baseKey struct{}

// below returns the request as the router below prefix gets it.
func below(r *http.Request, prefix string) *http.Request {
	part, rest, _ := strings.Cut(r.URL.EscapedPath()[len(prefix):], "/")
	in := r.WithContext(context.WithValue(r.Context(), baseKey{}, prefix+part))
	path := *r.URL
	path.RawPath = "/" + rest
	path.Path, _ = url.PathUnescape(path.RawPath) // a part of what was valid
	in.URL = &path
	return in
}

// Base returns what Below took away from the path, as it was sent. It is empty for other requests.
func Base(ctx context.Context) string {
	base, _ := ctx.Value(baseKey{}).(string)
	return base
}
