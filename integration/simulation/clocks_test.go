package simulation

import (
	"math/rand/v2"
	"time"

	"ringkv/integration/harness/oracle"
)

// This file has the slips after which versions may run ahead of the time.

// clockAhead sets one program's clock far ahead for some seconds, while transactions commit. A node mostly
// starts with that clock, and sometimes again with the right one.
func (s *slipRun) clockAhead(rng *rand.Rand) {
	n := pick(rng, s.w.nodes...)
	m, restarts := &n.machine, pick(rng, 0, 1, 1, 1, 2, 2)
	if rng.IntN(5) == 0 {
		m, restarts = &pick(rng, s.w.gateways...).machine, 0
	}
	s.withClockOff(m, pick(rng, time.Minute, time.Hour, 24*time.Hour), func() {
		if restarts > 0 {
			n.restart(rng)
		}
		repeat(rng, between(rng, 3*time.Second, 8*time.Second), func() {
			s.transact(rng, s.anyGateway(rng))
			s.follow(rng, s.lock(rng, s.anyGateway(rng)))
		})
	})
	if restarts > 1 {
		n.restart(rng)
	}
	repeat(rng, maxSkew+2*time.Second, func() { s.transact(rng, s.anyGateway(rng)) })
}

// clockSkew sets one program's clock wrong by less than the allowed skew. The others read what it writes.
func (s *slipRun) clockSkew(rng *rand.Rand) {
	g := pick(rng, s.w.gateways...)
	m := &g.machine
	if rng.IntN(4) == 0 {
		m = &pick(rng, s.w.nodes...).machine
	}
	off := between(rng, 500*time.Millisecond, maxSkew-500*time.Millisecond)
	s.withClockOff(m, pick(rng, off, off, off, -off), func() {
		repeat(rng, between(rng, 5*time.Second, 10*time.Second), func() {
			key := pick(rng, s.keys.plain...)
			s.set(g.target(), key)
			s.follow(rng, key)
			s.lock(rng, g.target())
		})
	})
}

// restartAndLock restarts a node while all clocks agree. Then clients acquire locks, and read them.
func (s *slipRun) restartAndLock(rng *rand.Rand) {
	for range 2 {
		pick(rng, s.w.nodes...).restart(rng)
		repeat(rng, maxSkew, func() { s.follow(rng, s.lock(rng, s.anyGateway(rng))) })
	}
}

// restart stops or kills the node, and starts it a moment later.
func (n *node) restart(rng *rand.Rand) {
	if rng.IntN(2) == 0 {
		n.stop()
	} else {
		n.kill(rng, rng.IntN(2) == 0)
	}
	linger(rng, 20*time.Millisecond, 300*time.Millisecond)
	n.again(rng)
}

func (s *slipRun) withClockOff(m *machine, off time.Duration, meanwhile func()) {
	s.w.trace.note(m.name, "its clock is off by %v", off)
	m.setSkew(off)
	meanwhile()
	s.w.trace.note(m.name, "its clock is set right")
	m.setSkew(0)
}

// follow reads a key through two gateways, whose clocks may follow its version. Then they write another key
// in turn, and a client tries ?cas with the index of the first value. A plain write comes last.
func (s *slipRun) follow(rng *rand.Rand, ahead string) {
	order := rng.Perm(len(s.w.gateways))
	a, b := s.w.gateways[order[0]].target(), s.w.gateways[order[1]].target()
	s.read(a, ahead)
	s.read(b, ahead)
	key := pick(rng, s.keys.swapped...)
	s.put(a, key)
	first := s.read(a, key)
	s.put(b, key)
	if s.read(b, key); first.Outcome == oracle.OK {
		s.set(pick(rng, a, b), key, oracle.Condition{Key: key, Entry: first.Seen[key]})
	}
	s.put(a, pick(rng, s.keys.plain...))
}

// repeat calls f a few times a second, for so long.
func repeat(rng *rand.Rand, long time.Duration, f func()) {
	for end := time.Now().Add(long); time.Now().Before(end); {
		f()
		time.Sleep(between(rng, 100*time.Millisecond, 700*time.Millisecond))
	}
}
