package simulation

import (
	"context"
	"net/http"
	"slices"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// This file lets one node die at a random moment of a planned change. With no other fault, the cluster must heal in
// time, and keep all history. The usual faults allow neither check.

var deathInAChange = scenario{name: "death", play: (*statusRun).dieInAChange, nodes: []int{3, 3, 4, 5}, onlyFirst: true}

// evictionSlack is the time to notice a death, and for the controller to ask the nodes.
const evictionSlack = 10 * time.Second

// planDeath makes some handoffs and backfills outlast an eviction.
func (s *statusRun) planDeath() {
	p := s.w.plan
	p.rebalance, p.keepsHistory = pick(s.rng, 4*time.Second, 20*time.Second), true
	p.bulk, p.backfillLag = pick(s.rng, 0, time.Second), pick(s.rng, 0, 2*time.Second, 30*time.Second)
}

func (s *statusRun) dieInAChange() {
	w, began := s.w, time.Now()
	var deleted []*writtenKey
	for _, n := range s.running() {
		s.cut(s.gateway.name, n.name, link{cut: true, known: true}) // so only two replicas have this history
		deleted = append(deleted, s.writeAndDelete()...)
		w.net.heal()
		w.converge(false)
		time.Sleep(2 * time.Second)
	}
	s.beginChange()
	time.Sleep(between(s.rng, 0, pick(s.rng, 4*time.Second, 12*time.Second)))
	dead := s.running()[0]
	for !dead.seize() { // it has just left
		dead = s.running()[0]
	}
	dead.kill(s.rng, true)
	died := time.Now()
	deleted = append(deleted, s.writeAndDelete()...)
	if s.rng.IntN(4) > 0 {
		s.expectEviction(dead, died)
		deleted = append(deleted, s.writeAndDelete()...)
		next := s.spare()
		if next.start(); !eventually(convergence, func() bool { return s.placed(next) && !s.placed(dead) }) {
			s.fail("%s doesn't take the place of %s", next.name, dead.name)
		}
		s.expectHistory(began, deleted)
	}
	dead.start()
	dead.release()
	w.converge(true)
	s.expectHistory(began, deleted)
}

// beginChange lets a node leave, or up to three join.
func (s *statusRun) beginChange() {
	if s.w.plan.first == replicas || s.rng.IntN(2) == 0 {
		for range pick(s.rng, 1, 1, 3) {
			s.spare().start()
		}
		return
	}
	ctx, cancel := s.w.boundedContext()
	defer cancel()
	if _, err := s.running()[0].look().controller.Leave(ctx); err != nil {
		s.fail("all is well, but a node can't leave: %v", err)
	}
}

// writeAndDelete returns a key of each slot that only the history has.
func (s *statusRun) writeAndDelete() []*writtenKey {
	keys := s.client.newKeys(keptFolder, smallValue)
	if _, err := atOnce(keys, func(k *writtenKey) error {
		_, _, err := s.client.send(s.gateway, http.MethodPut, "/v1/kv/"+k.name, k.value)
		if err == nil {
			_, _, err = s.client.send(s.gateway, http.MethodDelete, "/v1/kv/"+k.name, "")
		}
		return err
	}); err != nil {
		s.fail("only one node is out, but %v", err)
	}
	return keys
}

func (s *statusRun) expectEviction(dead *node, died time.Time) {
	if !eventually(time.Until(died.Add(s.w.plan.rebalance+evictionSlack)), func() bool { return !s.placed(dead) }) {
		if d, _ := s.w.consul.stored(); len(d.Nodes) > d.Replicas {
			s.fail("%s has been dead for %v, and isn't evicted", dead.name, time.Since(died))
		}
	}
}

// expectHistory waits for the end of all backfills, and checks that the history has these keys with their values.
func (s *statusRun) expectHistory(since time.Time, keys []*writtenKey) {
	if !eventually(convergence, func() bool {
		d, _ := s.w.consul.stored()
		return s.w.unsettled() == "" &&
			!slices.ContainsFunc(d.Nodes, func(n placement.Node) bool { return s.w.node(n.ID).look().backfill.Busy() })
	}) {
		s.fail("the backfills don't end")
	}
	q := asof.Query{Prefix: keptFolder, From: record.At(since), To: record.At(time.Now()), Values: true, Most: 1000}
	lines, _, err := s.gateway.target().past.Changes(context.Background(), q)
	for _, k := range keys {
		if !slices.ContainsFunc(lines, func(l asof.Line) bool { return l.Key == k.name && string(l.Value) == k.value }) {
			s.fail("only one node has died, but the history lacks %s (%v)", k.name, err)
			return
		}
	}
}
