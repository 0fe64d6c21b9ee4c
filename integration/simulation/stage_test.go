package simulation

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/wire"
)

// This file stages a race that random delays hardly ever produce, since three ballots have to overtake each other. Three
// gateways try to replace the value x, and the network holds back some of their requests until the last has won:
//
//	loser      prepares anywhere      only A gets its y
//	rewriter   prepares at A and B    finds y, so its condition fails. Only A gets its rewrite of y
//	winner     prepares at B and C    finds x, and replaces it
//
// The void of the loser's own version isn't enough then: without that of the rewrite, A's history has y.

// A stage holds back requests about one key. It is guarded by network.mu.
type stage struct {
	key   string
	holds func(from, to string, op wire.Op) bool
	held  []*call
}

// holdsBack reports whether a request has to wait for endStage.
func (n *network) holdsBack(c *call) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	s := n.stage
	if s == nil || c.req.Key != s.key || !s.holds(c.p.by.m.name, c.node, c.req.Op) {
		return false
	}
	s.held = append(s.held, c)
	return true
}

func (n *network) beginStage(s *stage) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stage = s
}

// endStage puts the requests that were held back on their way.
func (n *network) endStage() {
	n.mu.Lock()
	held := n.stage.held
	n.stage = nil
	n.mu.Unlock()
	for _, c := range held {
		c.leave()
	}
}

// awaitHeldAccept returns once an accept of a process is held back, or the timeout of its operation has passed.
func (n *network) awaitHeldAccept(by *process) {
	isHeld := func() bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		return slices.ContainsFunc(n.stage.held, func(c *call) bool { return c.p.by == by && c.req.Op == wire.OpAccept })
	}
	for began := time.Now(); !isHeld() && time.Since(began) < n.w.plan.timeout; {
		time.Sleep(time.Millisecond)
	}
}

// stageRewriteOfALoser runs that race in the healed cluster. The logs show its result.
func (w *world) stageRewriteOfALoser() {
	slot := pick(w.random("staged race"), w.plan.slotsOfKeys()...)
	key := keyInSlot("staged%d", slot)
	doc, _ := w.consul.stored()
	var owners []string
	for _, n := range w.nodes {
		if w.replicaSet(doc, slot).Has(n.identity()) {
			owners = append(owners, n.name)
		}
	}
	loser, rewriter, winner := w.gateways[0].target(), w.gateways[1].target(), w.gateways[2].target()
	w.replace(winner, 0, key, fmt.Sprint("v", w.serial()))
	seen, err := winner.co.Get(winner.by.ctx, key, coordinator.ReadOptions{})
	if err != nil || len(owners) < replicas {
		return
	}
	first, majority := owners[0], owners[:len(owners)/2+1]
	w.net.beginStage(&stage{key: key, holds: func(from, to string, op wire.Op) bool {
		switch from {
		case loser.by.m.name:
			return op == wire.OpAccept && to != first
		case rewriter.by.m.name:
			return (op == wire.OpAccept && to != first) || !slices.Contains(majority, to)
		}
		return from == winner.by.m.name && to == first
	}})
	var overtaken sync.WaitGroup
	for user, t := range []*target{loser, rewriter} {
		overtaken.Go(func() { w.swapSeen(t, 1+user, key, fmt.Sprint("v", w.serial()), seen) })
		w.net.awaitHeldAccept(t.by)
		time.Sleep(20*time.Millisecond + w.plan.roundTrip(t.by.m.name, first)) // until the first replica has stored it
	}
	w.swapSeen(winner, 0, key, fmt.Sprint("v", w.serial()), seen)
	w.net.endStage()
	overtaken.Wait()
}
