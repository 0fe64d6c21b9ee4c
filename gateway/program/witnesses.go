package program

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
)

// This file asks nodes whether Consul answers them, while it doesn't answer this program.

const (
	// maxWitnesses is more than one, because a node may share this program's agent.
	maxWitnesses   = 3
	witnessTimeout = time.Second
)

// nodesAnswered implements consulacl.Options.NodesAnswered. Each call picks other nodes.
func (p *Program) nodesAnswered(ctx context.Context, nodes *nodeclient.Client) (latest time.Time) {
	members := p.Source.Members.Snapshot()
	if members == nil {
		return time.Time{}
	}
	witnesses := slices.DeleteFunc(members.Answering(), func(m placement.Member) bool { return m.ID == p.Node.ID })
	rand.Shuffle(len(witnesses), func(i, j int) { witnesses[i], witnesses[j] = witnesses[j], witnesses[i] })
	ctx, cancel := context.WithTimeout(ctx, witnessTimeout)
	defer cancel()
	asked := time.Now()
	for _, roster := range nodeclient.AskAll(ctx, witnesses[:min(len(witnesses), maxWitnesses)], nodes.Roster) {
		answered := asked.Add(-time.Duration(roster.ConsulAge * float64(time.Second)))
		if roster.ConsulAge > 0 && answered.After(latest) {
			latest = answered
		}
	}
	return latest
}
