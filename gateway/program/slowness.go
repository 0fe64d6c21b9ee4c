package program

import (
	"context"
	"time"

	"ringkv/gateway/monitor/slowness"
	"ringkv/hashring/base/poll"
)

// consulProbeEvery is how often one node of the cluster times a read in Consul.
const consulProbeEvery = 2 * time.Second

// WatchSlowness sets Slowness, and runs it. id is that of the node or gateway. disk is nil in a gateway. In a node, it
// returns how long commits take, and whether the node receives data in a rebalance. Call WatchSlowness after Follow.
func (p *Program) WatchSlowness(id string, disk func() (commit time.Duration, copying bool)) {
	opt := slowness.Options{Kind: slowness.Gateway, ID: id, Log: p.Log, Observe: p.Pool.Observe, Lag: p.Pool.Lag,
		Disk: disk, TimesCPU: p.machine.IsOS()}
	if p.isNode {
		opt.Kind = slowness.Node
	}
	if p.Sessions != nil {
		opt.Lookup = p.Sessions.Latency
	}
	if p.Sessions != nil && p.isNode {
		p.Go(func(ctx context.Context) error { return p.probeConsul(ctx, id) })
	}
	p.Slowness = slowness.New(opt)
	p.Metrics.MustRegister(p.Slowness)
	p.Go(p.Slowness.Run)
}

// probeConsul finds a slow Consul before a lock has to wait for it. Only the first passing node probes, so that a larger
// cluster costs Consul no more.
func (p *Program) probeConsul(ctx context.Context, id string) error {
	poll.Every(ctx, consulProbeEvery, nil, func(ctx context.Context) {
		if view := p.Source.View(); view != nil && len(view.Nodes()) > 0 && view.Nodes()[0].ID == id {
			p.Sessions.Probe(ctx)
		}
	})
	return nil
}
