package simulation

import (
	"fmt"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
)

// convergence is how long a healed cluster may take. After an outage of Consul, a controller waits
// for a minute.
const convergence = 4 * time.Minute

// heal ends all faults.
func (w *world) heal() {
	w.trace.note("-", "all faults end")
	w.mu.Lock()
	w.healed = true
	w.mu.Unlock()
	w.net.heal()
	w.consul.heal()
	for _, m := range w.machines() {
		m.setSkew(0)
		m.resume()
	}
	for _, n := range w.nodes {
		if n.look() == nil && !n.first() {
			n.start()
		}
	}
	if w.owed > 0 || w.stuck() {
		w.giveUp(w.random("owed"))
	}
}

// converge waits until every node holds what it should. With quiet, all replicas of a slot hold the
// same, and no other node holds anything of it.
func (w *world) converge(quiet bool) {
	end := time.Now().Add(convergence)
	for n := 1; ; n++ {
		time.Sleep(500 * time.Millisecond)
		if n%40 == 1 {
			w.look()
		}
		why := w.behind()
		if why == "" {
			why = w.unsettled()
		}
		if quiet {
			for _, more := range []func() string{w.leaving, w.unraised, w.different, w.stillDamaged} {
				if why == "" {
					why = more()
				}
			}
		}
		if why == "" {
			w.trace.note("-", "converged")
			return
		}
		if n >= 60 && w.failed() { // the verdict stands, and a broken cluster may cost much to watch
			return
		}
		if time.Now().After(end) {
			w.fail("not converged %v after all faults have ended: %s", convergence, why)
			return
		}
	}
}

// look reads through each gateway. One that knows a generation which Consul has lost passes it on
// only when somebody uses the gateway.
func (w *world) look() {
	ctx, cancel := w.boundedContext()
	defer cancel()
	for _, g := range w.gateways {
		if t := g.target(); t != nil {
			for _, key := range w.plan.keys {
				_, _ = t.co.Get(ctx, key, coordinator.ReadOptions{}) // whatever comes of it
			}
		}
	}
}

// behind says who doesn't know the placement that it should; empty if everybody does.
func (w *world) behind() string {
	d, _ := w.consul.stored()
	if d == nil {
		return "Consul holds no placement"
	}
	for _, n := range w.nodes {
		if n.first() {
			continue
		}
		parts := n.look()
		if parts == nil {
			return n.name + " is down"
		}
		if !d.Has(n.name, n.diskID()) {
			return fmt.Sprintf("%s on %s is not in generation %d", n.name, n.diskID(), d.Generation)
		}
		if v := parts.source.View(); v != nil && v.Generation() != d.Generation {
			return fmt.Sprintf("%s knows another generation than %d: %d",
				n.name, d.Generation, v.Generation())
		}
		if why := w.blind(parts.source, d); why != "" {
			return n.name + " " + why
		}
	}
	for _, g := range w.gateways {
		if why := w.blind(g.source, d); why != "" {
			return g.name + " " + why
		}
	}
	return ""
}

// leaving names a node that is about to leave; empty if there is none. A node doesn't count if it
// has to stay, since too few would be left.
func (w *world) leaving() string {
	d, _ := w.consul.stored()
	for _, n := range w.nodes {
		parts := n.look()
		if parts == nil || parts.controller.Leaving() == nil {
			continue
		}
		if len(d.Nodes) > d.Replicas || !d.Has(n.name, n.diskID()) {
			return n.name + " is leaving"
		}
	}
	return ""
}

// blind says what a program doesn't see of the placement d with all its nodes well; empty if it
// sees everything.
//
// The program may use a later placement, which Consul has lost and no node knows. A gateway keeps
// it, and serves by it, until Consul has one as late, or has had an earlier one for a while. The
// nodes in it learn of it from the gateway's requests, and the controller learns of it from them.
//
// Once Consul has one as late, the gateway can't serve until Consul's answer has come. That may
// take long, as the gateway may wait for an index from before the loss.
func (w *world) blind(source *membership.Source, d *placement.Document) string {
	v := source.View()
	if v == nil || v.Generation() < d.Generation {
		return fmt.Sprintf("doesn't know generation %d", d.Generation)
	}
	known := source.Documents.Snapshot()
	if v.Generation() == d.Generation && !known.Same(d) {
		return fmt.Sprintf("knows another generation %d", d.Generation)
	}
	for _, away := range v.Down() {
		return fmt.Sprintf("doesn't see that %s passes in generation %d", away.ID, v.Generation())
	}
	for _, n := range v.Nodes() {
		if is := w.node(n.ID).member().Addr; n.Addr != is {
			return fmt.Sprintf("looks for %s at %s, and not at %s", n.ID, n.Addr, is)
		}
	}
	return ""
}

// unsettled names a slot that isn't in sync on one of its replicas; empty if there is none.
func (w *world) unsettled() string { return w.unsettledBut(nil) }

// unsettledBut is unsettled without the nodes of some identities.
func (w *world) unsettledBut(without map[string]bool) string {
	d, _ := w.consul.stored()
	if d == nil {
		return "Consul holds no placement"
	}
	parts := map[string]*nodeParts{}
	for _, n := range w.nodes {
		parts[n.name] = n.look()
	}
	for _, n := range d.Nodes {
		if without[placement.Identity(n.ID, n.Disk)] {
			continue
		}
		p := parts[n.ID]
		if p == nil {
			return n.ID + " is down"
		}
		v := p.source.View()
		if v == nil || v.Generation() != d.Generation {
			return fmt.Sprintf("%s doesn't know generation %d", n.ID, d.Generation)
		}
		if !v.Document().Same(d) { // after Consul has lost everything there may be two
			return fmt.Sprintf("%s knows another generation %d", n.ID, d.Generation)
		}
		for slot := range hashring.Slots {
			if !w.plan.has(slot) {
				continue
			}
			state := p.data.SlotState(slot)
			if v.ReplicaSet(slot).Has(n.ID+"/"+n.Disk) && state != "in sync" {
				return fmt.Sprintf("%s: slot %d is %s", n.ID, slot, state)
			}
		}
	}
	return ""
}

// different names a slot whose replicas hold different records, or of which another node holds any;
// empty if there is none. Nodes know the placement that Consul holds: a gateway may use a later
// one, see blind.
func (w *world) different() string {
	var view *placement.View
	for _, n := range w.nodes {
		if parts := n.look(); parts != nil && parts.source.View() != nil {
			view = parts.source.View()
		}
	}
	if view == nil {
		return "no node knows a placement"
	}
	for slot := range hashring.Slots {
		if !w.plan.has(slot) {
			continue
		}
		var digest *uint64
		for _, n := range w.nodes {
			parts := n.look()
			if parts == nil {
				continue
			}
			d := parts.store.Digest(slot)
			if !view.ReplicaSet(slot).Has(n.name + "/" + n.diskID()) {
				if d != 0 {
					return fmt.Sprintf("%s holds slot %d, but is no replica of it", n.name, slot)
				}
				continue
			}
			if digest != nil && *digest != d {
				return fmt.Sprintf("%s holds other records of slot %d than a replica before it",
					n.name, slot)
			}
			digest = &d
		}
	}
	return ""
}
