package main

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/migration"
	"ringkv/gateway/internal/top"
	"ringkv/gateway/limits"
	"ringkv/gateway/program"
	"ringkv/gateway/readers"
	"ringkv/hashring"
)

// gateway holds the state that the status and health routes report.
type gateway struct {
	*program.Program
	cfg   config
	id    string
	moves *moves

	watchers  readers.Readers
	load      *top.Sketch
	seen      seenSessions         // empty without -from-consul
	migration *migration.Migration // nil without Consul
}

// mount adds the routes for status, health checks and the ring.
func (g *gateway) mount(r *httpapi.Router) {
	r.Get("/ring", g.ring)
	r.Get("/ring/owners", g.owners)
	r.Open.Get("/livez", live)
	r.Open.Get("/readyz", g.ready)
	r.Open.Get("/health-check", httpapi.Health(g.health))
	r.Get("/status", g.status)
	g.mountSeenSessions(r)
}

func live(w http.ResponseWriter, r *http.Request) error {
	httpapi.Text(w, http.StatusOK, "ok\n")
	return nil
}

func (g *gateway) ready(w http.ResponseWriter, r *http.Request) error {
	if why := g.notReady(r.Context()); why != "" {
		httpapi.Text(w, http.StatusServiceUnavailable, why+"\n")
		return httpapi.NotReady
	}
	return live(w, r)
}

// waits returns why the gateway can't serve, or the empty string if it can.
func (g *gateway) waits() string {
	if g.Draining.Load() {
		return "this gateway is shutting down"
	}
	why := g.Source.Waits()
	if why == "" && g.IsUnknown() {
		return "waiting until Consul lists this gateway, since nodes refuse it before: its token needs " +
			"service:write on " + program.GatewayService(g.Service)
	}
	return why
}

func (g *gateway) health() httpapi.HealthPage {
	page := httpapi.HealthPage{ID: g.id, State: httpapi.Ready,
		Reason: g.notReady(context.Background()),
		Lines:  []string{fmt.Sprintf("gateway: %s  version: %s", g.id, version)}}
	switch {
	case g.Draining.Load():
		page.State = httpapi.Draining
	case page.Reason != "":
		page.State = httpapi.Starting
	}
	if view := g.Source.View(); view != nil {
		page.Lines = append(page.Lines,
			fmt.Sprintf("ring: nodes=%d of %d  slots=%d",
				len(view.Nodes()), len(view.Document().Nodes), hashring.Slots))
	}
	return page
}

func (g *gateway) status(w http.ResponseWriter, r *http.Request) error {
	if g.Callers != nil {
		g.Callers.Refresh(r.Context())
	}
	type ring struct {
		Generation uint64 `json:"generation"`
		Passing    int    `json:"passing"`
		Away       int    `json:"away"`
	}
	out := struct {
		ID          string     `json:"id"`
		Version     string     `json:"version"`
		Cluster     string     `json:"cluster"` // its ID; empty while it has none
		Uptime      float64    `json:"uptime_seconds"`
		Ring        *ring      `json:"ring"`
		LastContact *time.Time `json:"last_contact"` // with Consul, or with the nodes of -nodes
		Replicas    int        `json:"replicas"`
		WriteQuorum int        `json:"write_quorum"`
		ReadQuorum  int        `json:"read_quorum"`

		Access any             `json:"access"`
		Limits []limits.Report `json:"limits"` // the limits that were reached recently
	}{
		ID: g.id, Version: version, Uptime: time.Since(g.Started).Seconds(),
		Replicas: g.Replicas, WriteQuorum: cmp.Or(g.cfg.writeQuorum, g.Replicas/2+1),
		Access: g.ShowAccess(), Limits: g.Limits.Recent(),
	}
	out.ReadQuorum = out.WriteQuorum
	out.Cluster, _ = g.Source.Cluster()
	if at := g.Source.Members.LastContact(); !at.IsZero() {
		out.LastContact = &at
	}
	if view := g.Source.View(); view != nil {
		out.Ring = &ring{view.Generation(), len(view.Nodes()), len(view.Down())}
	}
	return httpapi.JSON(w, http.StatusOK, out)
}
