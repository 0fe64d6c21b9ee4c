// Package backup serves the routes for backup and restore, and for the sizes of folders:
//
//	GET /export?prefix=app/        the keys below app/, in order
//	GET /export?key=app/a          one key
//	POST /import/dry-run           the counts of an import, with nothing stored
//	POST /import                   stores the keys that don't exist yet
//	GET /du?prefix=app/            keys and bytes of each folder below app/
//
// Package keyfile defines the format, JSON Lines. Gateways and nodes serve the routes alike. Their
// usual client is the program ringkv, but curl works too.
//
// Start reading at export in export.go.
package backup

import (
	"net/http"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits"
)

type server struct {
	router   *httpapi.Router
	keys     *authz.Reader
	importer authz.Importer
	sums     authz.Sums
	values   *httpapi.Values

	exporting, importing *limits.Queue

	need *needCounter // is nil except in a dry run with ?need, which has a server of its own
}

// Limits on concurrent requests. They are low, since a few such requests saturate the nodes.
const (
	maxExports = 16
	maxImports = 16
	maxWait    = 5 * time.Second // for a permit
)

// Mount adds the routes to r. The routes of /kv/ must be mounted first: all share their limits.
// With sums, the nodes add up the sizes for /du. If it is zero, /du reads the values.
func Mount(r *httpapi.Router, store *authz.Store, sums authz.Sums) {
	s := mountExport(r, store.Reader)
	s.importer, s.sums = store, sums
	s.importing = r.Limits.Declare("imports", maxImports, "import requests at a time", "run fewer imports at once").
		Queue(maxImports, maxWait, "too many imports are under way here: try again in a moment")
	r.Handle(http.MethodPost, "/import", s.serveImport)
	r.Handle(http.MethodPost, "/import/dry-run", s.serveDryRun)
	r.Handle(http.MethodGet, "/du", keptAlive(s.sizes))
}

// MountExport adds only /export. It is for a subrouter, such as that of point-in-time reads. The pages of
// keys may exceed their limit.
func MountExport(r *httpapi.Router, keys *authz.Reader) { mountExport(r, keys) }

func mountExport(r *httpapi.Router, keys *authz.Reader) *server {
	s := &server{router: r, keys: keys, values: r.Values(),
		exporting: r.Limits.Declare("exports", maxExports, "exports at a time",
			"spread them over time, or over more gateways").
			Queue(maxExports, maxWait, "too many exports are under way here: try again in a moment")}
	r.Handle(http.MethodGet, "/export", keptAlive(s.export))
	return s
}
