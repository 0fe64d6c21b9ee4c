// Package backup serves all keys as lines of JSON, and takes them back:
//
//	GET /export?prefix=app/        the keys below app/, in order
//	POST /import                   stores the keys that aren't there yet
//	GET /du?prefix=app/            how much the folders below app/ hold
//
// Package keyfile describes the lines. Gateways and nodes serve both routes alike. The program
// ringkv is made for them, and curl will do.
//
// Start reading at export in export.go.
package backup

import (
	"context"
	"net/http"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/admission"
	"ringkv/gateway/record"
	"ringkv/gateway/usage"
)

// A Store reads and writes keys. *coordinator.Coordinator is one, and has the comments.
type Store interface {
	Get(ctx context.Context, key string, opt coordinator.ReadOptions) (record.Record, error)
	Put(ctx context.Context, rec record.Record) (record.Version, error)
	PutIf(ctx context.Context, rec record.Record, holds coordinator.Condition) (
		record.Version, error)
	List(ctx context.Context, prefix, after string, limit int,
		opt coordinator.ReadOptions) (coordinator.Page, error)
}

type server struct {
	router   *httpapi.Router
	keys     Store
	values   *httpapi.Values
	inConsul func(key string) bool
	usage    *usage.Nodes // nil: /du reads all values

	exporting, importing *admission.Queue
}

// Requests that are served at a time. A few of them keep the nodes busy already.
const (
	maxExports = 16
	maxImports = 16
)

// Mount adds the routes to r. The routes of /kv/ must be there already: all share their limits.
// inConsul says which keys are kept in Consul; nil for none.
func Mount(r *httpapi.Router, store Store, inConsul func(key string) bool) {
	MountWithUsage(r, store, inConsul, nil)
}

// MountWithUsage is Mount with a /du for which the nodes add up sizes, so that no values are read.
func MountWithUsage(r *httpapi.Router, store Store, inConsul func(key string) bool,
	sums *usage.Nodes) {
	if inConsul == nil {
		inConsul = func(string) bool { return false }
	}
	s := &server{router: r, keys: store, values: r.Values(), inConsul: inConsul, usage: sums,
		exporting: admission.New(maxExports, "exports", r.Limits.Declare("exports", maxExports,
			"exports at a time", "spread them over time, or over more gateways")),
		importing: admission.New(maxImports, "imports", r.Limits.Declare("imports", maxImports,
			"import requests at a time", "run fewer imports at once"))}
	r.Handle(http.MethodGet, "/export", s.export)
	r.Handle(http.MethodPost, "/import", s.imports)
	r.Handle(http.MethodGet, "/du", s.sizes)
}

func fail(o *httpapi.Outcome, detail string) error {
	return &httpapi.Problem{Outcome: o, Detail: detail}
}
