package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// This file decides whether the gateway is ready. It is not while too many nodes refuse it because
// they have reached their limit of gateways.

// connectTimeout bounds the wait for the first connections to the nodes. It must be below the 500 ms after which
// Consul fails a health check.
const connectTimeout = 350 * time.Millisecond

// refusingNodes returns the ids of the nodes that refuse this gateway because they have reached their limit of
// gateways. It connects to all passing nodes, so that the gateway finds out before its first request.
func (g *gateway) refusingNodes(ctx context.Context, view *placement.View) []string {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	addrs := map[string]string{}
	for _, n := range view.Nodes() {
		addrs[n.ID] = n.Addr
	}
	return g.Pool.Refusing(ctx, addrs)
}

// whyNotReady returns why load balancers should send this gateway no requests, or "" if it is ready.
func (g *gateway) whyNotReady(ctx context.Context) string {
	view := g.Source.View()
	if why := g.whyNotServing(); why != "" || view == nil {
		return why
	}
	refusing := g.refusingNodes(ctx, view)
	if !lacksQuorumWithout(view, refusing, g.cfg.writeQuorum) {
		return ""
	}
	return fmt.Sprintf("nodes refuse this gateway, since they have reached their limit of "+
		"gateways (see ringkv status): %s", strings.Join(refusing, ", "))
}

// lacksQuorumWithout reports whether some slot has no quorum once the nodes with the ids in without are left out. A
// quorum of 0 means a majority.
func lacksQuorumWithout(view *placement.View, without []string, quorum int) bool {
	if len(without) == 0 {
		return false
	}
	for slot := range hashring.Slots {
		replicas, left := view.Replicas(slot), 0
		for _, r := range replicas {
			if !slices.Contains(without, r.ID) {
				left++
			}
		}
		if left < max(len(replicas)/2+1, min(quorum, len(replicas))) {
			return true
		}
	}
	return false
}
