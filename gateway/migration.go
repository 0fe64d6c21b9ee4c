package main

import (
	"context"
	"fmt"
	"path"
	"slices"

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

// ownersHash is equal for gateways that leave the same keys to Consul.
func (g *gateway) ownersHash() string { return program.OwnersHash(g.cfg.fromConsul, g.cfg.consulKeys) }

// dissenters returns the running gateways that leave other keys to Consul than this one.
func (g *gateway) dissenters(ctx context.Context) ([]string, error) {
	return g.Dissenters(ctx, g.ownersHash())
}

// newMigration returns the migration from Consul's KV, or nil without Consul. Without -from-consul, it only
// refuses the keys that Consul has.
func (g *gateway) newMigration(router *httpapi.Router, requests *coordinator.Coordinator,
	changes *watch.Watcher, agent *consulproxy.Proxy) *migration.Migration {
	if agent == nil {
		return nil
	}
	moverKey := path.Join(path.Dir(membership.Key(g.Service)), "mover")
	opt := migration.Options{Folders: g.cfg.fromConsul, ConsulKeys: consulproxy.Keys(g.cfg.consulKeys), MoverKey: moverKey,
		Store: requests, Watcher: changes, Consul: agent, Sessions: g.Sessions, Router: router, Log: g.Log,
		OtherGateways: g.otherGateways, Listed: g.isListed, Outdated: g.Outdated(), ReadConsulKey: g.ReadConsulKey,
		Dissenters: func(ctx context.Context, pins consulproxy.Keys) ([]string, error) {
			return g.Dissenters(ctx, program.OwnersHash(g.cfg.fromConsul, pins), g.ownersHash())
		}}
	if trusted := g.Trust.String(); trusted != "none" {
		opt.Trusted = trusted
	}
	m := migration.New(opt)
	router.InConsul = m.InConsul
	return m
}

// isListed reports whether Consul's catalog has this gateway as running, with its present flags.
func (g *gateway) isListed(ctx context.Context) bool {
	self := registry.Desired{Service: program.GatewayService(g.Service), ID: g.id}
	options := &api.QueryOptions{Filter: fmt.Sprintf("Service.ID == %q", self.ServiceID())}
	found, _, _ := g.Consul.Health().Service(self.Service, "", false, options.WithContext(ctx)) // none after an error
	return slices.ContainsFunc(found, func(e *api.ServiceEntry) bool {
		return e.Service != nil && e.Service.Meta[program.OwnersMeta] == g.ownersHash() && !registry.HasEnded(e)
	})
}

// otherGateways returns the registered gateways that may be running with another -from-consul.
func (g *gateway) otherGateways(ctx context.Context) ([]string, error) {
	return g.GatewaysWithout(ctx, fromConsulMeta, g.cfg.fromConsul.Meta())
}
