package model

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"ringkv/integration/harness/oracle"
	"ringkv/integration/harness/tier"
	"ringkv/integration/model/runner"
)

// This file plays random scripts. A leap is a whole request or handoff that reaches only some nodes, so these histories
// get through several epochs with half-done writes far more often than those that deliver one message at a time.

func playLeaps(seed int, without rule, log runner.Log) script {
	w := newWorld(seed, scene{batches: true, calm: true})
	w.without, w.log = without, log
	w.anyDates = w.rng.IntN(4) == 0
	w.freeWriteBacks = w.rng.IntN(2) == 0
	w.nodes = make([]node, 4+w.rng.IntN(4)/3)
	w.sets = make([]set, 2+w.rng.IntN(4))
	for epoch := range w.sets {
		for _, id := range w.rng.Perm(len(w.nodes))[:3] {
			w.sets[epoch] |= 1 << id
		}
	}
	w.found()
	s := script{w}
	for i := 0; i < 40 && w.waiting().size() < 9; i++ {
		s.leap()
		for id := range w.nodes { // a read changes nothing, and checks the gaps
			n := &w.nodes[id]
			n.serve(&request{kind: read, epoch: n.epoch}, w)
		}
	}
	return s
}

// some returns so many replicas of an epoch.
func (s script) some(epoch, count int) (names string) {
	for _, id := range s.rng.Perm(len(s.nodes)) {
		if s.sets[epoch].has(id) && len(names) < count {
			names += string(rune('A' + id))
		}
	}
	return names
}

// newest returns the newest text that some nodes hold.
func (s script) newest(names string) string {
	var newest value
	for _, name := range names {
		if v, _ := s.node(name).seen(); v.version.After(newest.version) {
			newest = v
		}
	}
	return newest.text
}

func (s script) leap() {
	rng := s.rng
	s.gateways[rng.IntN(3)].epoch = s.latest
	replicas := s.some(s.latest, 3)
	n, other := s.node(rune(replicas[0])), s.node(rune(replicas[1]))
	switch x := rng.IntN(100); {
	case x < 6:
		s.reach(s.begin(oracle.Put), replicas[:1])
	case x < 8:
		s.reach(s.begin(oracle.Delete), replicas[:2], write)
		s.reach(s.clients[len(s.clients)-1], replicas[:1+rng.IntN(2)])
	case x < 24:
		c := s.batch(s.newest(replicas[:2+rng.IntN(2)]), fmt.Sprint("b", len(s.clients)))
		if rng.IntN(4) == 0 {
			s.reach(c, replicas[:2], accept)
			c.tell(message{reply: reply{status: slow}})
			s.reach(c, replicas[:2], accept)
		} else {
			s.reach(c, replicas, accept)
		}
		s.reach(c, s.some(s.latest, 1+rng.IntN(4)/3))
	case x < 34:
		s.get(replicas[:2])
	case x < 50 && s.latest < len(s.sets)-1:
		s.leapToNextEpoch(replicas)
	case x < 58:
		s.catchUp(replicas[:1], s.some(rng.IntN(s.latest+1), 3))
		n.settle()
	case x < 70 && n.inSync == s.latest && other.inSync == s.latest:
		s.repair(rune(replicas[0]), replicas[1:2])
	case x < 80 && len(s.clients) > 0:
		s.reach(s.clients[rng.IntN(len(s.clients))], s.some(rng.IntN(s.latest+1), 1+rng.IntN(2)))
	case x < 86:
		n.restart(s.world)
	case x < 92:
		n.evict(s.world)
	case x < 94 && n.inSync == s.latest:
		for range 2 {
			s.collectSome(n)
		}
	case x < 96:
		s.nodes[rng.IntN(len(s.nodes))].leave(s.world)
	}
}

// leapToNextEpoch moves the slot without hearing one of its replicas. That is mostly one that leaves, and it may have
// just got a write.
func (s script) leapToNextEpoch(replicas string) {
	unheard := strings.IndexFunc(replicas, func(name rune) bool { return !s.sets[s.latest+1].has(int(name - 'A')) })
	if unheard < 0 || s.rng.IntN(4) == 0 {
		unheard = 0
	}
	if s.rng.IntN(3) == 0 {
		s.reach(s.put(fmt.Sprint("p", len(s.clients))), replicas[unheard:unheard+1])
	}
	s.latest++
	s.catchUp(s.some(s.latest, 3), replicas[:unheard]+replicas[unheard+1:])
	s.settle(s.some(s.latest, 2+min(1, s.rng.IntN(4))))
}

func TestLeaps(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	seeds.Histories(t, func() runner.Play {
		return func(seed int, log runner.Log) error {
			s := playLeaps(seed, "", log)
			return errors.Join(s.check(), s.filledGap)
		}
	})
}

// TestLeapsFillGaps wants the leaps to reach the rarest cases: a stray that a slot meets on its way back, and its copies.
func TestLeapsFillGaps(t *testing.T) {
	for without, known := range map[rule]int{straysGetBallot: 1080, ballotsTravel: 1232} {
		t.Run(string(without), func(t *testing.T) {
			t.Parallel()
			playWithout := func(r rule) func(int) error {
				return func(seed int) error {
					s := playLeaps(seed, r, nil)
					return errors.Join(s.check(), s.filledGap)
				}
			}
			seeds.Needed(t, known, playWithout(without), playWithout(""))
		})
	}
}
