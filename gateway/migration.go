package main

import (
	"context"
	"path"

	"ringkv/gateway/consulproxy"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/migration"
	"ringkv/gateway/program"
	"ringkv/gateway/watch"
	"ringkv/hashring/membership"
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
		OtherGateways: g.otherGateways, Dissenters: g.dissenters, Outdated: g.Outdated(),
		ReadConsulKey: g.ReadConsulKey}
	if trusted := g.Trust.String(); trusted != "none" {
		opt.Trusted = trusted
	}
	m := migration.New(opt)
	router.InConsul = m.InConsul
	return m
}

// otherGateways returns the registered gateways that may be running with another -from-consul.
func (g *gateway) otherGateways(ctx context.Context) ([]string, error) {
	return g.GatewaysWithout(ctx, fromConsulMeta, g.cfg.fromConsul.Meta())
}
