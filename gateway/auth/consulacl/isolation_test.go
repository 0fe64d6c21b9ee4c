package consulacl

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// withWitness returns a Control that asks f, and whose witness is a node that asks nodes.
func withWitness(t *testing.T, f, nodes *fake) *Control {
	node := start(t, nodes, "none")
	f.witness = func(context.Context) time.Time { return time.Now().Add(-node.SinceAnswer()) }
	time.Sleep(aclProbeInterval - time.Second)
	return start(t, f, "none")
}

func TestAnIsolatedProgramStopsServingTokens(t *testing.T) {
	for name, newConsul := range map[string]func() *fake{"rules": newRulesFake, "key by key": newFake} {
		for way, outage := range outages {
			for phase := time.Duration(0); phase < aclProbeInterval; phase += 2 * time.Second {
				synctest.Test(t, func(t *testing.T) {
					f := newConsul()
					ac := withWitness(t, f, newFake())
					c := with(t, ac, "app")
					time.Sleep(phase)
					want(t, c, "app/a", "read write")
					f.change(func() { outage(f) })
					time.Sleep(55 * time.Second)
					if err := c.May(t.Context(), Read, "app/a"); err != error(errIsolated) || !ac.IsIsolated() || c.Covers(Read, "doc/") {
						t.Errorf("%s, %s, at %v: 55 s later, the token gets %v", name, way, phase, err)
					}
					f.change(func() { f.took, f.down = time.Millisecond, nil })
					time.Sleep(2 * consulTimeout)
					want(t, c, "app/a", "read write")
					if ac.IsIsolated() || ac.Status().Warning != "" {
						t.Errorf("%s, %s: Consul is back, and the status is %+v", name, way, ac.Status())
					}
				})
			}
		}
	}
}

// The outage reaches the node a little later, and ends there a little earlier.
func TestARealOutageIsNoIsolation(t *testing.T) {
	for way, outage := range outages {
		for phase := time.Duration(0); phase < aclProbeInterval; phase += time.Second {
			synctest.Test(t, func(t *testing.T) {
				f, nodes := newRulesFake(), newFake()
				ac := withWitness(t, f, nodes)
				c := with(t, ac, "app")
				want(t, c, "app/a", "read write")
				time.Sleep(phase)
				f.change(func() { outage(f) })
				decisions(with(t, ac, "new"), "app/a") // so the outage is noticed at once
				time.Sleep(time.Second)
				nodes.change(func() { outage(nodes) })
				time.Sleep(2 * time.Minute)
				nodes.change(func() { nodes.took, nodes.down = time.Millisecond, nil })
				time.Sleep(reconnectGrace - time.Second)
				if ac.IsIsolated() || decisions(c, "app/b") != "read write" {
					t.Errorf("%s, at %v: the token has lost its rights", way, phase)
				}
			})
		}
	}
}
