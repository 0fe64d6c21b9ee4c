package main

import (
	"net/http"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/consulkv"
	"ringkv/gateway/consulproxy"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/watch"
)

// mountConsulAPI adds Consul's API: ringkv serves the keys, and a reverse proxy forwards the rest
// to the Consul agent, which is nil with -nodes. It also adds /readers.
func (g *gateway) mountConsulAPI(router *httpapi.Router, requests *coordinator.Coordinator,
	changes *watch.Watcher, agent *consulproxy.Proxy) {
	keys := consulkv.Options{Store: requests, Watcher: changes, Datacenter: g.Datacenter,
		Datacenters: g.cfg.datacenters, Readers: &g.watchers, Outdated: g.Outdated(), ObserveTxn: g.observeTxn}
	if agent != nil {
		keys.Consul, keys.InConsul = agent, consulproxy.Keys(g.cfg.consulKeys).Has
		keys.Sessions = g.Sessions
	}
	if g.migration != nil {
		keys.Migration = g.migration
	}
	consulkv.Mount(router, keys)
	router.Get("/readers", (&readersHandler{g, router, keys.Readers, keys.IsNewest}).show)
	consulproxy.Mount(router, keys.Consul)
}

func (g *gateway) observeTxn(r *http.Request, ops api.TxnOps) {
	g.load.CountOperations(r, ops)
	if len(g.cfg.fromConsul) > 0 {
		g.seen.noteTxn(ops)
	}
}
