package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
)

// This file has the slips that mix up two clusters, or two Consuls.

// foreignValue is the value of all keys in other clusters.
const foreignValue = "of another cluster"

// foreignNode starts a node of a second cluster under the first one's service for a while. Nothing may
// change in either cluster.
func (s *slipRun) foreignNode(rng *rand.Rand) {
	w := s.w
	other, end := w.openOtherConsul()
	defer end()
	defer s.foundSecondCluster(rng, other)()
	n := pick(rng, w.strangers...)
	other.deregister(n.name)
	n.stop()
	w.trace.note(n.name, "starts under the service of the first cluster")
	n.join(w.consul)
	n.start()
	time.Sleep(between(rng, 8*time.Second, 25*time.Second))
	s.checkSecondCluster()
	if rng.IntN(2) == 0 { // otherwise its registration stays behind
		w.consul.deregister(n.name)
	}
}

// foreignConsul lets the agent of one node, and perhaps that of a gateway, belong to another Consul for a
// while. That is empty, or has a second cluster. It knows none of the sessions, which all live on.
func (s *slipRun) foreignConsul(rng *rand.Rand) {
	w := s.w
	other, end := w.openOtherConsul()
	defer end()
	inhabited := rng.IntN(3) == 0
	if inhabited {
		defer s.foundSecondCluster(rng, other)()
	}
	astray := []*machine{&pick(rng, w.nodes...).machine}
	if rng.IntN(3) == 0 {
		astray = append(astray, &pick(rng, w.gateways...).machine)
	}
	for _, m := range astray {
		w.trace.note(m.name, "its agent joins another Consul, which has a cluster: %v", inhabited)
		m.join(other)
	}
	time.Sleep(between(rng, 8*time.Second, 20*time.Second))
	if inhabited {
		s.checkSecondCluster()
	}
	for _, m := range astray {
		w.trace.note(m.name, "its agent is back")
		m.join(w.consul)
	}
}

// openOtherConsul starts an empty Consul. It also stands for another service in the same Consul.
func (w *world) openOtherConsul() (_ *consul, end func()) {
	c, done := newConsul(w, "other consul"), make(chan struct{})
	w.lives.Go(func() { c.run(done) })
	return c, func() { close(done) }
}

// sharedKeys returns the names of keys that both clusters have.
func (s *slipRun) sharedKeys() []string { return slices.Concat(s.keys.stored, s.w.plan.keys) }

// foundSecondCluster lets the strangers found a cluster in c, of any generation, and stores its keys.
func (s *slipRun) foundSecondCluster(rng *rand.Rand, c *consul) (end func()) {
	w := s.w
	for _, n := range w.strangers {
		n.join(c)
		n.start()
		time.Sleep(exponential(rng, 20*time.Millisecond))
	}
	settled := func() bool {
		d, _ := c.stored()
		return s.ofStrangers(d) && !slices.ContainsFunc(w.strangers, func(n *node) bool {
			own := n.placement()
			return own == nil || !own.Same(d)
		})
	}
	founded := eventually(convergence, settled)
	w.advance(c, pick(rng, 0, 1, 1, 2, 5))
	if !founded || !eventually(convergence, settled) {
		w.fail("the second cluster doesn't come about")
	}
	for _, key := range s.sharedKeys() {
		if !eventually(time.Minute, func() bool { return w.strangers[0].storeForeign(key) }) {
			w.fail("the second cluster doesn't store %s", key)
		}
	}
	return func() {
		for _, n := range w.strangers {
			n.stop()
		}
	}
}

// checkSecondCluster fails unless the second cluster still has its own nodes and values.
func (s *slipRun) checkSecondCluster() {
	for _, n := range s.w.strangers {
		if d := n.placement(); !s.ofStrangers(d) {
			s.w.fail("clusters stay apart: %s of the second cluster follows %s", n.name, describe(d))
		}
	}
	for _, key := range s.sharedKeys() {
		copies := 0
		for _, n := range s.w.strangers {
			if n.holdsForeign(key) {
				copies++
			}
		}
		if copies <= len(s.w.strangers)/2 {
			s.w.fail("clusters stay apart: the second cluster has lost its value of %s", key)
			return
		}
	}
}

// ofStrangers reports whether d lists all nodes of the second cluster, and no others.
func (s *slipRun) ofStrangers(d *placement.Document) bool {
	return d != nil && len(d.Nodes) == len(s.w.strangers) &&
		!slices.ContainsFunc(s.w.strangers, func(n *node) bool { return !d.Has(n.name, n.diskID()) })
}

// placement returns the placement that the node follows, nil if there is none or the node is down.
func (n *node) placement() *placement.Document {
	if parts := n.look(); parts != nil {
		return parts.source.Documents.Snapshot()
	}
	return nil
}

// storeForeign writes foreignValue through the running node, and reports whether that was acknowledged.
func (n *node) storeForeign(key string) bool {
	ctx, cancel := n.w.boundedContext()
	defer cancel()
	_, err := n.look().co.Put(ctx, record.Record{Key: key, Value: []byte(foreignValue)})
	return err == nil
}

// holdsForeign reports whether the running node has foreignValue on its own disk.
func (n *node) holdsForeign(key string) bool {
	rec, _, ok, err := n.look().data.Local(key)
	return err == nil && ok && string(rec.Value) == foreignValue
}

// describe names a placement for a verdict.
func describe(d *placement.Document) string {
	if d == nil {
		return "no placement"
	}
	var ids []string
	for _, n := range d.Nodes {
		ids = append(ids, n.ID)
	}
	return fmt.Sprintf("generation %d of %v (%s)", d.Generation, ids, d.Why)
}
