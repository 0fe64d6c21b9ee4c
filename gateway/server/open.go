package server

import (
	"context"
	"net/http"
	"time"

	"ringkv/gateway/formats/rebuild"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
)

// This file has the route that opens a rebuilt cluster to its clients. A node writes that into the placement, since a
// gateway's token may only read it.

const (
	// openTimeout is how long one node has to open the cluster, for which it asks Consul and all other nodes.
	openTimeout = 10 * time.Second
	// maxOpenTries is how many nodes are asked, one after the other.
	maxOpenTries = 3
)

func (g *gateway) mountOpen(r *httpapi.Router, nodes *nodeclient.Client) {
	operators := r.Operators().With(httpapi.RefuseForeignParameters(rebuild.OpenPath + " has no dry run"))
	operators.Handle(http.MethodPost, rebuild.OpenPath, func(w http.ResponseWriter, r *http.Request) error {
		if err := g.open(r.Context(), nodes); err != nil {
			return err
		}
		return httpapi.JSON(w, http.StatusOK, map[string]bool{"success": true})
	})
}

// open returns nil once the cluster is open, and this gateway knows that.
func (g *gateway) open(ctx context.Context, nodes *nodeclient.Client) error {
	view := g.Source.View()
	if view == nil || len(view.Nodes()) == 0 {
		return httpapi.NoRing.WithDetail("this gateway knows no running node: see ringkv status")
	}
	if !g.IsClosed() {
		return nil
	}
	// The restore's writes have their timestamps from this clock, which may be ahead of the node's.
	at := g.Clock.Corrected()
	var err error
	for _, n := range view.Nodes()[:min(len(view.Nodes()), maxOpenTries)] {
		m := placement.Member{ID: n.ID, Addr: n.Addr, Disk: n.Disk}
		limited, cancel := context.WithTimeout(ctx, openTimeout)
		err = nodes.Open(limited, m, at)
		cancel()
		if err == nil {
			return g.AwaitOpen(ctx)
		}
	}
	return &httpapi.Problem{Outcome: httpapi.NotReady, Unknown: true, Detail: "can't open the cluster: " + err.Error()}
}
