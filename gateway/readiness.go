package main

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

// connectTime bounds the wait for first connections. Consul gives a check 500 ms.
const connectTime = 350 * time.Millisecond

// refusing returns the ids of the nodes that are full. It connects to all passing nodes, so that a
// gateway knows before its first request.
func (g *gateway) refusing(ctx context.Context, view *placement.View) []string {
	ctx, cancel := context.WithTimeout(ctx, connectTime)
	defer cancel()
	addrs := map[string]string{}
	for _, n := range view.Nodes() {
		addrs[n.ID] = n.Addr
	}
	return g.Pool.Refusing(ctx, addrs)
}

// notReady says why this gateway should get no requests; empty if it should.
func (g *gateway) notReady(ctx context.Context) string {
	view := g.Source.View()
	if why := g.waits(); why != "" || view == nil {
		return why
	}
	refusing := g.refusing(ctx, view)
	if !leavesNoQuorum(view, refusing, g.cfg.writeQuorum) {
		return ""
	}
	return fmt.Sprintf("nodes refuse this gateway, since they have reached their limit of "+
		"gateways (see ringkv status): %s", strings.Join(refusing, ", "))
}

// leavesNoQuorum reports whether some slot has too few replicas without these nodes. A quorum of 0
// is a majority.
func leavesNoQuorum(view *placement.View, without []string, quorum int) bool {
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
