package main

import (
	"context"
	"fmt"
	"path"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/consulproxy"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/migration"
	"ringkv/gateway/program"
	"ringkv/gateway/watch"
	"ringkv/hashring/membership"
	"ringkv/hashring/registry"
)

// fromConsulMeta is the member of a gateway's registration that has its -from-consul.
const fromConsulMeta = "from_consul"

// newMigration returns the migration from Consul's KV, or nil without -from-consul.
func (g *gateway) newMigration(router *httpapi.Router, requests *coordinator.Coordinator,
	changes *watch.Watcher, agent *consulproxy.Proxy) *migration.Migration {
	if len(g.cfg.fromConsul) == 0 {
		return nil
	}
	return migration.New(migration.Options{
		Folders: g.cfg.fromConsul, Pinned: consulproxy.Keys(g.cfg.consulKeys).Has,
		MoverKey: path.Join(path.Dir(membership.Key(g.Service)), "mover"),
		Store:    requests, Watcher: changes, Consul: agent, Router: router, Log: g.Log,
		OtherGateways: g.otherGateways, Outdated: g.Outdated()})
}

// otherGateways returns the registered gateways that may be running with another -from-consul.
func (g *gateway) otherGateways(ctx context.Context) (names []string, err error) {
	service := program.GatewayService(g.Service)
	all, meta, err := g.Consul.Health().Service(service, "", false, new(api.QueryOptions).WithContext(ctx))
	if err != nil {
		return nil, fmt.Errorf("ask Consul whether all gateways have the same -from-consul: %w", err)
	}
	if meta.ResultsFilteredByACLs {
		return nil, fmt.Errorf("can't tell whether all gateways have the same -from-consul: ringkv's own "+
			`Consul token needs service %q { policy = "read" } and node_prefix "" { policy = "read" }`, service)
	}
	for _, e := range all {
		if e.Service != nil && e.Service.Meta[fromConsulMeta] != g.cfg.fromConsul.Meta() && !registry.HasEnded(e) {
			names = append(names, e.Service.ID)
		}
	}
	return names, nil
}
