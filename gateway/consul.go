package main

import (
	"ringkv/gateway/backup"
	"ringkv/gateway/consulkv"
	"ringkv/gateway/consulproxy"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/nodeclient"
	"ringkv/gateway/readers"
	"ringkv/gateway/usage"
	"ringkv/gateway/watch"
)

// mountConsulAPI adds Consul's API: ringkv serves the keys, and a reverse proxy forwards the rest
// to the Consul agent. It also adds /readers, and the routes of package backup.
func (g *gateway) mountConsulAPI(router *httpapi.Router, requests *coordinator.Coordinator,
	changes *watch.Watcher) error {
	keys := consulkv.Options{Store: requests, Watcher: changes, Datacenter: g.Datacenter,
		Readers: new(readers.Readers), Outdated: g.Outdated()}
	if g.Consul != nil {
		agent, err := consulproxy.New(g.Consul.Config(), int64(g.MaxValue), g.Log)
		if err != nil {
			return err
		}
		agent.DeclareLimits(g.Limits)
		keys.Consul, keys.InConsul = agent, consulproxy.Keys(g.cfg.consulKeys).Has
		keys.Sessions = g.Sessions
	}
	consulkv.Mount(router, keys)
	router.Get("/readers", (&readersHandler{g, router, keys.Readers, keys.IsNewest}).show)
	backup.MountWithUsage(router, requests, keys.InConsul,
		usage.NewNodes(g.Source.View, nodeclient.New(g.Dial).Usage))
	consulproxy.Mount(router, keys.Consul)
	return nil
}
