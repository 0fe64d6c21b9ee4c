package snapshots

import "testing"

// A script directs the steps of a gateway's list. Each function may be nil.
type script struct {
	beforePass func(pass int)
	beforeRead func(key int)
	lag        func(pass int, n *node) int // see listing.lag
}

// A stage is a calm world of five nodes, in which a, b and c have all keys, and one gateway lists.
type stage struct {
	*gateway
	a, b, c, d, e *node
}

// beginPut begins a write, and returns the function that delivers it to some nodes.
func (s stage) beginPut(key int) (deliver func(to ...*node)) {
	r := record{version: s.stamp(1), value: s.newID()}
	s.begin("put").written.set(key, r.value)
	return func(to ...*node) {
		for _, n := range to {
			n.write(key, 0, r, func(vote) {})
		}
	}
}

// writesReachThirdNode has keys 0 and 1 written on a alone, and c misses all passes. The list reads the old value of key 0 from
// b and c. Both writes then reach c, that of key 0 first, and the list reads the new value of key 1 from a and c.
func (s stage) writesReachThirdNode() {
	first, second := s.beginPut(0), s.beginPut(1)
	first(s.a)
	second(s.a)
	s.script.beforePass = func(int) { s.cutOff = s.c.bit() }
	s.script.beforeRead = func(key int) {
		s.cutOff = s.a.bit()
		if key == 1 {
			first(s.c)
			second(s.c)
			s.sleep(10)
			s.cutOff = s.b.bit()
		}
	}
}

// duringSecondPass has key 0 written on a alone. Once a and c have answered the second pass, key 1 is written, and then
// settle makes key 0 readable. A list that has the new value of key 0 therefore needs that of key 1.
func (s stage) duringSecondPass(settle func(deliver func(...*node))) {
	deliver := s.beginPut(0)
	deliver(s.a)
	s.script.beforePass = func(pass int) {
		if pass == 2 {
			s.after(10, func() { s.beginPut(1)(s.a, s.c) })
			s.after(20, func() { settle(deliver) })
		}
	}
}

// delayPasses has the first passes reach some nodes late.
func (s stage) delayPasses(nodes nodeSet, lags ...int) {
	s.script.lag = func(pass int, n *node) int {
		if !nodes.has(n) || pass > len(lags) {
			return 0
		}
		return lags[pass-1]
	}
}

// snapshotPrecedesFeed has b take its snapshot when it has stored key 0, and its feed doesn't have that yet.
func (s stage) snapshotPrecedesFeed() {
	s.duringSecondPass(func(deliver func(...*node)) { deliver(s.b) })
	s.b.feedLag = timeout
	s.delayPasses(s.b.bit(), 0, 20)
}

// cursorArrivesLate has b answer the first pass when it has stored key 0, and before the second pass asks it.
func (s stage) cursorArrivesLate() {
	s.duringSecondPass(func(deliver func(...*node)) { deliver(s.b) })
	s.delayPasses(s.b.bit(), 65, 44)
}

// prefillTakesEffect has d and e prefilled from a. Their handoff stores nothing, and makes them a quorum for key 0.
func (s stage) prefillTakesEffect() {
	s.duringSecondPass(func(func(...*node)) { s.beginEpoch(s.a.bit() | s.d.bit() | s.e.bit()) })
	s.sleep(10)
	for _, key := range movingKeys {
		s.d.records[key] = s.a.records[key]
		s.e.records[key] = s.a.records[key]
	}
	s.delayPasses(s.d.bit()|s.e.bit(), 0, 44)
}

func playScript(t *testing.T, without rule, prepare func(stage)) (isLinearizable bool) {
	w := newWorld(0, without, t.Logf, new(tally))
	w.isCalm = true
	w.addNodes(maxNodes)
	for key := range keys {
		w.replicas[slotOf(key)] = []nodeSet{0b111}
		w.initial[key] = w.newID()
		for _, n := range w.nodes[:3] {
			n.holds[slotOf(key)].isWhole = true
			n.records[key] = record{version: 1, value: w.initial[key]}
		}
	}
	w.start(0, func(g *gateway) {
		prepare(stage{g, w.nodes[0], w.nodes[1], w.nodes[2], w.nodes[3], w.nodes[4]})
		g.sleep(10)
		if !g.list() {
			t.Error("the list has failed")
		}
	})
	w.run()
	return w.isLinearizable()
}

func TestScripts(t *testing.T) {
	for without, prepare := range map[rule]func(stage){
		readReachesVersions:  stage.writesReachThirdNode,
		feedNamesBatch:       stage.snapshotPrecedesFeed,
		cursorFromBeforePass: stage.cursorArrivesLate,
		holdIsChange:         stage.prefillTakesEffect,
	} {
		t.Run(string(without), func(t *testing.T) {
			if playScript(t, without, prepare) {
				t.Error("the history is linearizable without the rule: is it needed?")
			}
			if !playScript(t, "", prepare) {
				t.Error("the history isn't linearizable with the rule, either")
			}
		})
	}
}
