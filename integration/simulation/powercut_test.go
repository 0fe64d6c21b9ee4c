package simulation

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"ringkv/hashring/placement"
)

// This file has a power cut after which Consul is empty, and perhaps the disk of one node:
//
//	the empty node boots    it may found a new cluster, which gateways serve: clients stay away
//	an old node registers   from now on, gateways refuse requests or serve the old cluster
//	a majority is back      it restores its placement. If there is a new cluster, the operator first
//	                        stops the new node, and deletes Consul's placement
//	in the end              the operator empties the new node, which joins the old cluster

const (
	// newsTravel is how long programs may take to learn of a registration.
	newsTravel = 1500 * time.Millisecond
	// restoredWithin is how long a majority may take to restore its placement. The turn of a node that
	// has just started may come first, and a turn lasts a minute.
	restoredWithin = 150 * time.Second
)

// A blackout is one power cut, and what follows it.
type blackout struct {
	*slipRun
	before  *placement.Document // the placement when the power went
	earlier int                 // how many placements the ledger had then
	old     []*node             // the nodes of before that keep their disks
	empty   *node               // the node that loses its disk; may be nil
	newKey  string              // what the new cluster stores; empty for nothing
}

func (s *slipRun) powerCut(rng *rand.Rand) {
	w, b := s.w, &blackout{slipRun: s}
	b.cut(rng)
	order := slices.Clone(w.nodes)
	rng.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	if i := slices.Index(order, b.empty); i >= 0 && rng.IntN(5) > 0 {
		order[0], order[i] = order[i], order[0]
	}
	var late *node // comes back only after the others have restored the placement
	if last := order[len(order)-1]; last != b.empty && len(b.old)-1 > len(b.before.Nodes)/2 &&
		rng.IntN(4) == 0 {
		late, order = last, order[:len(order)-1]
	}
	b.boot(rng, order)
	if eventually(restoredWithin, func() bool { return b.restored() || b.founded() }) && !b.restored() {
		b.abandonNewCluster()
	}
	if !eventually(restoredWithin, b.restored) {
		d, _ := w.consul.stored()
		w.fail("the old nodes restore their placement: a majority of %s has been back for %v, and Consul "+
			"has %s", describe(b.before), restoredWithin, describe(d))
	}
	w.consul.allowFounding(false)
	if late != nil {
		late.again(rng)
	}
	if b.empty != nil {
		b.rejoin()
	}
}

// cut takes the power from all machines, and empties Consul and perhaps one disk.
func (b *blackout) cut(rng *rand.Rand) {
	w := b.w
	n := pick(rng, w.nodes...)
	if !eventually(convergence, func() bool { return w.unsettled() == "" }) {
		w.fail("the cluster doesn't settle before the power cut: %s", w.unsettled())
	}
	if rng.IntN(8) > 0 && w.maySpare(n) {
		b.empty = n
		w.lose(n)
	}
	b.before, _ = w.consul.stored()
	w.trace.note("-", "the power goes")
	w.consul.setDown(true)
	for _, g := range w.gateways {
		g.shunned.Store(true)
		g.end()
	}
	for _, n := range w.nodes {
		if n.kill(rng, true); n == b.empty {
			n.shunned.Store(true)
			n.wipe()
		} else if b.before.Has(n.name, n.diskID()) {
			b.old = append(b.old, n)
		}
	}
	time.Sleep(time.Second) // what is on its way ends
	w.consul.restart(true)
	w.consul.allowFounding(true)
	w.mu.Lock()
	defer w.mu.Unlock()
	b.earlier = len(w.ledger.documents)
}

// boot starts the nodes in order, and Consul and the gateways at any time. It returns when all run.
func (b *blackout) boot(rng *rand.Rand, order []*node) {
	w := b.w
	var booting sync.WaitGroup
	defer booting.Wait()
	after := func(d time.Duration, start func()) { booting.Go(func() { time.Sleep(d); start() }) }
	after(pick(rng, 0, 0, 0, between(rng, 0, 10*time.Second)), func() { w.consul.setDown(false) })
	for _, g := range w.gateways {
		after(between(rng, 0, 20*time.Second), g.start)
	}
	booting.Go(b.admitClients)
	for i, n := range order {
		n.again(rng)
		if i < 2 && rng.IntN(8) > 0 { // the first two pauses decide who founds and joins a new cluster
			time.Sleep(between(rng, 4*time.Second, 20*time.Second))
		} else {
			time.Sleep(between(rng, 0, pick(rng, 100*time.Millisecond, time.Second, 20*time.Second)))
		}
		if i == 0 && n == b.empty && n.placement() != nil && rng.IntN(3) == 0 {
			b.newKey = b.keys.stored[0]
			if !eventually(time.Minute, func() bool { return n.storeForeign(b.newKey) }) {
				w.fail("the new cluster of %s doesn't store %s", n.name, b.newKey)
			}
		}
	}
}

// admitClients lets clients use the gateways once those can know that there is an old cluster.
func (b *blackout) admitClients() {
	w := b.w
	registered := func(n *node) bool { return w.consul.lists(n.name) }
	if !eventually(convergence, func() bool { return slices.ContainsFunc(b.old, registered) }) {
		w.fail("no old node has registered")
	}
	time.Sleep(newsTravel)
	w.trace.note("-", "an old node has registered, and clients use the gateways again")
	for _, g := range w.gateways {
		g.shunned.Store(false)
	}
}

// founded reports whether Consul has the placement of a new cluster.
func (b *blackout) founded() bool {
	d, _ := b.w.consul.stored()
	return d != nil && b.empty != nil && d.Generation == 0 && d.Has(b.empty.name, b.empty.diskID())
}

// abandonNewCluster does what the status tells an operator. Until then, the new cluster keeps its
// placement and its key.
func (b *blackout) abandonNewCluster() {
	w := b.w
	if eventually(20*time.Second, b.restored) || (b.newKey != "" && !b.empty.holdsForeign(b.newKey)) {
		d, _ := w.consul.stored()
		w.fail("clusters stay apart: the new cluster of %s stored %s, and has lost that key or its "+
			"placement: Consul has %s", b.empty.name, b.newKey, describe(d))
	}
	w.trace.note("-", "the operator stops %s, and deletes the placement from Consul", b.empty.name)
	w.consul.deregister(b.empty.name)
	b.empty.stop()
	w.consul.deletePlacement()
}

// rejoin brings the node that has lost its disk into the old cluster. If it has founded a cluster and
// stays in that, the operator empties its disk once more.
func (b *blackout) rejoin() {
	n := b.empty
	if !eventually(5*time.Second, func() bool {
		own := n.placement()
		return own != nil && slices.ContainsFunc(b.sinceRestore(), own.Same)
	}) {
		b.w.consul.deregister(n.name)
		n.stop()
		b.w.enter(b.w.ledger.gone, n)
		n.wipe()
		n.start()
	}
	n.shunned.Store(false)
}

// restored reports whether the old cluster has written its placement to Consul again.
func (b *blackout) restored() bool { return len(b.sinceRestore()) > 0 }

// sinceRestore returns the first placement in Consul that follows the one from before the power cut, and
// all later ones. Their logs may no longer show where they come from.
func (b *blackout) sinceRestore() []*placement.Document {
	b.w.mu.Lock()
	defer b.w.mu.Unlock()
	written := b.w.ledger.documents[b.earlier:]
	isBefore := func(e placement.Entry) bool {
		return e.Generation == b.before.Generation && slices.Equal(e.Nodes, b.before.Nodes)
	}
	for i, d := range written {
		if d.Same(b.before) || slices.ContainsFunc(d.Log, isBefore) {
			return written[i:]
		}
	}
	return nil
}
