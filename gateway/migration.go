package main

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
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

// ownersMeta is the member that has ownersHash. Release 0.4 lacks it.
const ownersMeta = "owners"

// ownersHash is equal for gateways that leave the same keys to Consul.
func (g *gateway) ownersHash() string {
	pinned := slices.Compact(slices.Sorted(slices.Values(g.cfg.consulKeys)))
	return fmt.Sprintf("%016x", xxhash.Sum64String(fmt.Sprintf("%q %q", []string(g.cfg.fromConsul), pinned)))
}

// dissenters returns the passing gateways that leave other keys to Consul than this one, as far as Consul says.
func (g *gateway) dissenters(ctx context.Context) (names []string) {
	if g.Consul == nil {
		return nil
	}
	own := g.ownersHash()
	options := &api.QueryOptions{AllowStale: true, Filter: fmt.Sprintf("Service.Meta.%s != %q", ownersMeta, own)}
	// The status reports a Consul that doesn't answer by itself.
	all, _, _ := g.Consul.Client.Health().Service(program.GatewayService(g.Service), "", true, options.WithContext(ctx))
	for _, e := range all {
		if e.Service != nil && cmp.Or(e.Service.Meta[ownersMeta], own) != own {
			names = append(names, e.Service.ID)
		}
	}
	return names
}

// moverKeyTimeout outlasts an election in Consul.
const moverKeyTimeout = 10 * time.Second

// newMigration returns the migration from Consul's KV, or nil without Consul. Without -from-consul, it only
// refuses the keys that Consul has.
func (g *gateway) newMigration(router *httpapi.Router, requests *coordinator.Coordinator,
	changes *watch.Watcher, agent *consulproxy.Proxy) *migration.Migration {
	if agent == nil {
		return nil
	}
	moverKey, pinned := path.Join(path.Dir(membership.Key(g.Service)), "mover"), consulproxy.Keys(g.cfg.consulKeys)
	opt := migration.Options{Folders: g.cfg.fromConsul, Pinned: pinned.Has, MoverKey: moverKey,
		Store: requests, Watcher: changes, Consul: agent, Router: router, Log: g.Log,
		OtherGateways: g.otherGateways, Outdated: g.Outdated(),
		ReadMoverKey: func(ctx context.Context) (*api.KVPair, error) {
			ctx, cancel := context.WithTimeout(ctx, moverKeyTimeout)
			defer cancel()
			pair, _, err := g.Consul.Client.KV().Get(moverKey, (&api.QueryOptions{RequireConsistent: true}).WithContext(ctx))
			return pair, err
		}}
	if trusted := g.Trust.String(); trusted != "none" {
		opt.Trusted = trusted
	}
	m := migration.New(opt)
	router.InConsul = func(ctx context.Context, prefix string) (moving, _ []string, err error) {
		moving, err = m.InConsul(ctx, prefix)
		return moving, pinned.Below(prefix), err
	}
	return m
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
