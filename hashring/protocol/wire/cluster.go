package wire

import "fmt"

// This file keeps all connections of a Pool within one cluster. A node refuses a caller that names
// another cluster, but a caller may connect before it knows its own. The first node that names one then
// decides, until the caller knows better.

// followCluster closes all connections if the caller has turned out to be of another cluster than they.
func (p *Pool) followCluster() {
	if p.opts.ClusterID == nil {
		return
	}
	own := p.opts.ClusterID()
	if bound := p.cluster.Load(); own == "" || (bound != nil && *bound == own) {
		return
	}
	p.bind(own)
}

// bind is apart from followCluster so that id is allocated only if it is new.
func (p *Pool) bind(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if old := p.cluster.Swap(&id); old != nil && *old != id {
		for l := range *p.peers.Load() {
			p.replaceLocked(l, nil)
		}
	}
}

// admitCluster returns an error if a node has named another cluster than that of the Pool's connections.
func (p *Pool) admitCluster(id string) error {
	if id == "" || p.cluster.CompareAndSwap(nil, &id) {
		return nil
	}
	if bound := *p.cluster.Load(); bound != id {
		return fmt.Errorf("%w: it belongs to the cluster %s, and this node or gateway is connected to %s: see "+
			"ringkv status", errRefused, orNone(id), orNone(bound))
	}
	return nil
}
