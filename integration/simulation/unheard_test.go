package simulation

import (
	"math"
	"time"

	"ringkv/gateway/core/coordinator"
)

// This file tells a coordinator whether a node is alive, as wire.Pool does in both programs. The answer
// decides retries, the hedging of lists, and the names of errors.

var _ coordinator.Peers = (*peers)(nil)

// A contact is what a process knows of a node that it has sent a request to.
type contact struct {
	addr    string
	awaited time.Time // since when the node owes a sign of life; zero if it owes none
}

// await notes that a request is sent to a node.
func (p *peers) await(node, addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.contacts[node]
	if c.addr != addr || c.awaited.IsZero() {
		p.contacts[node] = contact{addr, time.Now()}
	}
}

// heardFrom notes a sign of life from a node.
func (p *peers) heardFrom(node string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.contacts[node] = contact{addr: p.contacts[node].addr}
}

// Unheard implements coordinator.Peers. A pool pings a node whose answers are late. Pings are no
// messages here: a node that is awake behind links without loss counts as answering them.
func (p *peers) Unheard(node string) time.Duration {
	p.mu.Lock()
	c, asked := p.contacts[node]
	p.mu.Unlock()
	if !asked {
		return 0
	}
	net := p.by.m.w.net
	there, back := net.between(p.by.m.name, node)
	switch h := net.at(c.addr); {
	case h == nil || h.by.m.name != node || (there.cut && there.known):
		return math.MaxInt64
	case h.by.m.up() && !there.cut && !back.cut && !there.firewall && there.lose == 0 && back.lose == 0:
		p.heardFrom(node)
		return 0
	case c.awaited.IsZero():
		return 0
	}
	return time.Since(c.awaited)
}

// between returns the present state of both directions between two machines.
func (n *network) between(from, to string) (there, back link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return *n.linkLocked(from, to), *n.linkLocked(to, from)
}
