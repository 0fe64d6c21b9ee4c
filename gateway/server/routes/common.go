package routes

import (
	"net/http"
	"time"

	consul "github.com/hashicorp/consul/api"
	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/lockholders"
	"ringkv/gateway/core/watch"
	"ringkv/gateway/handlers/backup"
	"ringkv/gateway/handlers/consulkv"
	"ringkv/gateway/handlers/history"
	"ringkv/gateway/handlers/list"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration"
	"ringkv/gateway/monitor/readers"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/usage"
)

// Common has the dependencies of the routes that nodes and gateways both serve.
type Common struct {
	Store   kv.Coordinator
	Watcher *watch.Watcher
	Nodes   nodeclient.Cluster
	Limits  httpapi.Limits
	MaxSkew time.Duration // -max-clock-skew, or zero for the default

	// These are nil in a cluster without Consul.
	Migration  *migration.Migration
	Sessions   lockholders.Sessions
	Datacenter func() string // returns the name of Consul's datacenter, or "" while that isn't known

	// Only a gateway sets the rest. See consulkv.Options.
	Consul       http.Handler
	Datacenters  consulkv.Datacenters
	ShortIndexes bool
	ObserveTxn   func(*http.Request, consul.TxnOps)
	Readers      *readers.Readers
}

// MountCommon adds the routes that nodes and gateways both serve, and sets router.Owners. It builds two stores:
//
//   - Consul's API gets the coordinator itself, since it sends each request to the owner of its keys.
//   - ringkv's own routes can't forward a request to Consul, so their store refuses Consul's keys. MountCommon returns it.
func MountCommon(router *httpapi.Router, c Common) *authz.Store {
	api := consulkv.Options{Nodes: c.Nodes, Sessions: c.Sessions, Datacenter: c.Datacenter, Consul: c.Consul,
		Datacenters: c.Datacenters, ShortIndexes: c.ShortIndexes, ObserveTxn: c.ObserveTxn, Readers: c.Readers}
	var owned kv.Store = c.Store
	if c.Migration != nil { // a nil pointer in the interface api.Migration would not compare equal to nil
		api.Migration = c.Migration
		owned = lockholders.NewChecker(c.Sessions, c.Store, router.Now).Wrap(c.Migration.Owned())
	}
	store := authz.NewStore(owned)
	httpapi.MountKV(router, store, c.Limits) // must come first: it creates the memory budget that all routes use
	consulkv.Mount(router, authz.NewConsulStore(c.Store), authz.NewWatcher(c.Watcher, c.Watcher), api)
	backup.Mount(router, store, authz.NewSums(usage.NewNodes(c.Nodes.View, c.Nodes.Silent, c.Nodes.Usage)))
	list.Mount(router, store.Reader)
	if c.Migration != nil {
		migration.Mount(router, c.Migration)
	}
	return store
}

func (c *Common) historyNodes() *historyquery.Nodes {
	return historyquery.New(c.Nodes, historyTimeout, c.MaxSkew)
}

// resolvedHistory returns the history of all keys, whoever owns them, with the outcomes of transactions.
func (c *Common) resolvedHistory() historyquery.Source {
	return &history.Transactions{Source: c.historyNodes(), Outcome: c.Store.Outcome}
}
