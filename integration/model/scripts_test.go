package model

import (
	"errors"
	"slices"
	"testing"

	"ringkv/integration/harness/oracle"
)

// This file has histories with volatile promises that take too many coincidences for a random search.

// A script plays a history step by step. Nodes are named by letters. Its own requests go to one gateway, so their
// versions rise.
type script struct{ *world }

// newScript returns a script with the replica sets of its epochs, in which k has the value m.
func newScript(without rule, sets ...string) script {
	w := newWorld(0, scene{batches: true, calm: true})
	w.without, w.sets = without, nil
	for _, names := range sets {
		w.sets = append(w.sets, named(names))
	}
	w.nodes = make([]node, 4)
	w.found()
	s := script{w}
	s.reach(s.put("m"), sets[0])
	return s
}

func named(names string) (s set) {
	for _, name := range names {
		s |= 1 << (name - 'A')
	}
	return s
}

func (s script) node(name rune) *node { return &s.nodes[name-'A'] }

func (s script) send(op oracle.Op) *client {
	s.gateways[0].epoch = s.latest
	c := s.newClient(op, &s.gateways[0])
	c.inBatch = op.Kind == oracle.Cas
	c.begin()
	return c
}

func (s script) put(text string) *client { return s.send(oracle.Op{Kind: oracle.Put, Value: text}) }

func (s script) batch(wanted, text string) *client {
	return s.send(oracle.Op{Kind: oracle.Cas, Wanted: wanted, Absent: wanted == "", Value: text})
}

func (s script) get(names string) { s.reach(s.send(oracle.Op{Kind: oracle.Get}), names) }

// reach delivers the messages between a client and some nodes, except those of some kinds. The others stay on their way.
func (s script) reach(c *client, names string, except ...kind) {
	isDue := func(m message) bool {
		return m.op == &c.operation && named(names).has(m.node) && !slices.Contains(except, m.request.kind)
	}
	for range 50 { // a request that waits for a handoff would be delivered for ever
		i := slices.IndexFunc(s.net, isDue)
		if i < 0 {
			return
		}
		s.deliver(i)
	}
}

// halfBatch replaces m by y in a batch whose gateway dies once one replica has the accept.
func (s script) halfBatch(holder string) {
	c := s.batch("m", "y")
	s.reach(c, "ABCD", accept)
	s.reach(c, holder)
}

// catchUp lets nodes hear others in the latest epoch.
func (s script) catchUp(names, others string) {
	for _, name := range names {
		s.learn(s.node(name), s.latest)
		s.hear(s.node(name), named(others))
	}
}

func (s script) settle(names string) {
	for _, name := range names {
		s.node(name).settle()
	}
}

// move begins the next epoch, whose replicas hear only some nodes and get in sync.
func (s script) move(names, others string) {
	s.latest++
	s.catchUp(names, others)
	s.settle(names)
}

func (s script) repair(from rune, names string) {
	for _, name := range names {
		v, _ := s.node(from).seen()
		s.node(name).repair(v, s.node(from).ballot, s.world)
	}
}

// A former replica has x, which no batch sees. The handoff brings it after the promise.
func lateHandoff(without rule, inSync string) script {
	s := newScript(without, "ABC", "BCD")
	s.reach(s.put("x"), "A")
	s.latest++
	s.catchUp("BCD", "BC")
	s.settle(inSync)
	s.halfBatch("B")
	s.catchUp("D", "AC")
	s.settle("D")
	s.repair('D', "C")
	s.get("CD")
	s.get("BC")
	return s
}

// The slot returns to the replica that has x. The write fence is above x, but stops no repair.
func returningReplica(without rule) script {
	s := newScript(without, "ABC", "BCD", "ABC", "BCD")
	s.reach(s.put("x"), "A")
	s.move("BCD", "BC")
	s.halfBatch("D")
	s.move("BCA", "BC")
	s.repair('A', "BC")
	s.get("BC")
	s.move("BCD", "BC")
	s.get("CD")
	return s
}

// The replicas hand the slot over after their promise, and the new one gets the late x.
func lateWrite(without rule, restarting string) script {
	s := newScript(without, "ABC", "ABD", "ACD")
	x := s.put("x")
	s.halfBatch("C")
	for _, name := range restarting {
		s.node(name).restart(s.world)
	}
	s.move("ABD", "AB")
	s.reach(x, "A")
	s.reach(x, "D")
	s.repair('D', "B")
	s.get("BD")
	s.move("ACD", "AD")
	s.get("CD")
	return s
}

// A batch misses the replica that has x, and goes on with a prepare. Then a repair spreads x.
func fallback(without rule) script {
	s := newScript(without, "ABC")
	s.reach(s.put("x"), "C")
	c := s.batch("m", "y")
	s.reach(c, "AB")
	c.tell(message{reply: reply{status: slow}})
	s.reach(c, "AB", accept)
	s.reach(c, "A")
	s.repair('C', "B")
	s.get("BC")
	s.get("AB")
	return s
}

// A replica fails to sync x, and finds it on its disk after a restart.
func failedSync(without rule) script {
	s := newScript(without, "ABC")
	s.node('C').unsynced = s.put("x").sent.value
	c := s.batch("m", "y")
	s.reach(c, "ABC", prepare, accept)
	s.reach(c, "AB", accept)
	s.reach(c, "A")
	s.node('C').restart(s.world)
	s.repair('C', "B")
	s.get("BC")
	s.get("AB")
	return s
}

// A batch builds on x, which only one replica has. x reaches the others after the batch and another write.
func overtakenWrite(without rule, evicting string) script {
	s := newScript(without, "ABC")
	x := s.put("x")
	s.reach(x, "C")
	c := s.batch("x", "y")
	s.reach(c, "ABC", accept)
	for _, name := range evicting {
		s.node(name).evict(s.world)
	}
	s.reach(c, "ABC")
	s.reach(s.put("z"), "ABC")
	s.reach(x, "ABC")
	return s
}

func TestScriptsNeedTheirRules(t *testing.T) {
	for needed, play := range map[rule]func(without rule) script{
		promiseInSync:      func(without rule) script { return lateHandoff(without, "BC") },
		handoffEnds:        func(without rule) script { return lateHandoff(without, "BCD") },
		straysGetBallot:    returningReplica,
		ballotsTravel:      returningReplica,
		epochFencesAll:     func(without rule) script { return lateWrite(without, "AB") },
		epochFences:        func(without rule) script { return lateWrite(without, "") },
		failedStoreRefuses: failedSync,
		fallbackIsStored:   fallback,
		floorHides:         func(without rule) script { return overtakenWrite(without, "AB") },
		recordTakesOver:    func(without rule) script { return overtakenWrite(without, "") },
	} {
		t.Run(string(needed), func(t *testing.T) {
			t.Parallel()
			s := play("")
			if err := errors.Join(s.check(), s.filledGap); err != nil {
				t.Errorf("with the rule: %v", err)
			}
			damage := play(needed).check()
			if damage == nil {
				t.Fatal("the history is all right without the rule")
			}
			t.Log(damage)
		})
	}
}
