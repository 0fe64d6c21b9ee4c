package main

import (
	"net/http"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/consulkv"
	"ringkv/gateway/consulproxy"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/routes"
	"ringkv/gateway/nodeclient"
	"ringkv/gateway/usage"
	"ringkv/gateway/watch"
)

// mountKeys adds the routes that serve keys, the rest of Consul's API, and /readers. agent is nil with -nodes.
func (g *gateway) mountKeys(router *httpapi.Router, nodes *nodeclient.Client, requests *coordinator.Coordinator,
	changes *watch.Watcher, agent *consulproxy.Proxy) {
	opt := routes.Options{Store: requests, Watcher: changes, View: g.Source.View, Past: nodes.Past,
		Usage: usage.NewNodes(g.Source.View, nodes.Usage), Migration: g.migration, Datacenter: g.Datacenter,
		Datacenters: g.cfg.datacenters, ConsulKeys: consulproxy.Keys(g.cfg.consulKeys), MaxSkew: g.cfg.MaxSkew,
		Limits:   httpapi.Limits{MaxValue: int64(g.cfg.MaxValue), MaxInflight: int64(g.cfg.maxInflight)},
		Outdated: g.Outdated(), ObserveTxn: g.observeTxn, ClusterID: g.ClusterID, Readers: &g.watchers, Metrics: g.Metrics}
	if agent != nil {
		opt.Consul, opt.Sessions = agent, g.Sessions
	}
	routes.Mount(router, opt)
	keys := consulkv.Options{Store: requests, Watcher: changes}
	router.Get("/readers", (&readersHandler{g, router, &g.watchers, keys.IsNewest}).show)
}

func (g *gateway) observeTxn(r *http.Request, ops api.TxnOps) {
	g.load.CountOperations(r, ops)
	if len(g.cfg.fromConsul) > 0 {
		g.seen.noteTxn(ops)
	}
}
