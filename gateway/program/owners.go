package program

import (
	"context"

	"ringkv/gateway/consulkv"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/internal/migration"
	"ringkv/gateway/watch"
)

// Owners keeps a node from serving keys that Consul has during a migration.
type Owners struct {
	Keys      kv.Store           // for the routes that only ringkv has
	Migration consulkv.Migration // for Consul's API; nil without Consul

	table *migration.Migration
}

// NewOwners returns the Owners of a node. Pass them to Obey before serving.
func (p *Program) NewOwners(requests *coordinator.Coordinator, changes *watch.Watcher) Owners {
	if p.Consul == nil {
		return Owners{Keys: requests}
	}
	m := migration.New(migration.Options{Store: requests, Watcher: changes, Log: p.Log})
	return Owners{Keys: m.Guarded(), Migration: m, table: m}
}

// Obey follows the table of folders for the routes of router.
func (p *Program) Obey(o Owners, router *httpapi.Router) {
	if o.table == nil {
		return
	}
	o.table.Router = router
	router.InConsul = func(ctx context.Context, prefix string) (moving, pinned []string, err error) {
		moving, err = o.table.InConsul(ctx, prefix)
		return moving, nil, err
	}
	p.Go(o.table.Run)
}
