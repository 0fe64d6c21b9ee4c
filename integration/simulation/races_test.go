package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"ringkv/integration/harness/oracle"
)

// race lets all users at the same keys at once, in the healed cluster. Messages overtake each other,
// but every replica answers, so no conditional write may end with an unknown outcome. It returns what
// judges the answers.
func (w *world) race() (judge func() error) {
	rng := w.random("race")
	slot := pick(rng, w.plan.slotsOfKeys()...)
	key, book := keyInSlot("race%d", slot), newRequestBook(w)
	f := w.newFolder(book, slot)
	slow := pick(rng, 0, time.Millisecond, 3*time.Millisecond)
	for _, g := range w.gateways {
		for _, n := range w.nodes {
			w.net.set(g.name, n.name, func(l *link) { l.slow = slow })
		}
	}
	defer w.net.heal()
	if w.locks != nil { // the race begins with a lock delay, now that all clocks are right
		w.awaitCorrections()
		session := w.consul.createSession(rng.IntN(2) == 0, 20*time.Millisecond)
		f.write(w.gateways[0].target(), oracle.Request{Verb: oracle.Acquire, Key: f.lock, Session: session})
		w.consul.endSessions(session)
	}
	mayBeUnknown := w.hasVersionsAhead()
	var racing sync.WaitGroup
	for user := range mostFlying {
		own, t := fork(rng), w.gateways[user%len(w.gateways)].target()
		racing.Go(func() {
			for range 5 {
				time.Sleep(exponential(own, time.Millisecond))
				if w.locks != nil {
					f.operate(t, own, user)
				} else {
					w.raceOnce(t, own, user, key)
				}
			}
		})
	}
	racing.Wait()
	var ops []oracle.Op
	for _, op := range w.history.Ops() {
		if op.Key == key {
			ops = append(ops, op)
		}
	}
	return func() error {
		var undecided error
		if !mayBeUnknown {
			undecided = recorded(w, oracle.CheckDecided)(ops, book.all())
		}
		return errors.Join(undecided, recorded(w, oracle.CheckLinear)(ops, time.Minute),
			// The end of a lock delay is rounded down to a millisecond.
			recorded(w, oracle.CheckLocks)(book.all(), w.consul.allSessions(), time.Millisecond))
	}
}

// awaitCorrections waits until all gateways go by the true time. A gateway whose own clock was nearly right doesn't notice
// that the nodes' clocks have been set, so it follows their old median until its next routine comparison.
func (w *world) awaitCorrections() {
	const longestInterval = 32 * time.Second // between two comparisons
	began := time.Now()
	for _, g := range w.gateways {
		for !g.clock.Corrected().Equal(time.Now()) {
			if time.Since(began) > longestInterval {
				w.fail("all clocks are right, but %s corrects its own by %v", g.name, time.Until(g.clock.Corrected()))
				return
			}
			time.Sleep(500 * time.Millisecond)
		}
	}
}

// hasVersionsAhead reports whether a wrong clock has left a version in the future on some node. If the
// node has restarted since, it can't tell the lineage of any write below that version.
func (w *world) hasVersionsAhead() bool {
	return slices.ContainsFunc(w.nodes, func(n *node) bool {
		parts := n.look()
		return parts != nil && parts.data.Store().MaxVersion().Time().After(time.Now().Add(time.Second))
	})
}

// raceOnce does a conditional write, or now and then a plain one, which cuts the key's lineage.
func (w *world) raceOnce(t *target, rng *rand.Rand, user int, key string) {
	value := fmt.Sprint("v", w.serial())
	switch rng.IntN(8) {
	case 0:
		w.put(t, user, key, value)
	case 1:
		w.remove(t, user, key)
	default:
		w.swap(t, user, key, value)
	}
}
