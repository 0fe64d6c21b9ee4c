package model

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/oracle"
	"ringkv/integration/harness/tier"
)

// This file is about writes that get the same index: see record/collision.go. Only its own scenes have those rules.

// collides reports whether v is the value of a plain write that comes after another version, and has the same index.
func (v value) collides(other record.Version) bool {
	return record.Record{Version: v.version, Derived: v.derived, Deleted: v.text == ""}.Collides(other)
}

// inCollision reports whether a ballot gives the newest of the values that it has found a new index.
func inCollision(values []value, majority int) bool {
	newest := slices.MaxFunc(values, func(a, b value) int { return a.version.Compare(b.version) })
	collided, unmarked := false, 0
	for _, v := range values {
		collided = collided || newest.collides(v.version) || (v.version == newest.version && v.marked)
		if v.version == newest.version && !v.marked {
			unmarked++
		}
	}
	return collided && unmarked < majority
}

// newCollidingWorld returns a world whose gateways begin with the same time.
func newCollidingWorld(seed int, s scene, without rule) *world {
	s.collisions, s.races = true, true
	w := newWorld(seed, s)
	w.without = without
	for i := range w.gateways {
		w.gateways[i].clock = 0
	}
	return w
}

// TestCollisionsAreLinearizable plays all scenes with many collisions. Some nodes acknowledge a write that has the
// index of their value, as nodes of older releases do. No write may take effect twice, and no two values that clients
// read may have one index.
func TestCollisionsAreLinearizable(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	for seed := range seeds.Runs / 8 {
		w := newCollidingWorld(seed, scenes[seed%len(scenes)], "")
		w.older = set(w.rng.Uint32() & w.rng.Uint32())
		w.run()
		if err := errors.Join(w.check(), w.checkIndexesDiffer()); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func (w *world) checkIndexesDiffer() error {
	texts := map[uint64]string{}
	for _, c := range w.clients {
		if c.read.text == "" {
			continue
		}
		index := c.read.known().HLC
		if other, has := texts[index]; has && other != c.read.text {
			return fmt.Errorf("clients have read %s and %s at the index %d", other, c.read.text, index)
		}
		texts[index] = c.read.text
	}
	return nil
}

// TestAnIndexOutlastsItsCollision wants the index to be final once all writes are acknowledged. Without the rule
// sameIndexRefused, some history must show that it isn't.
func TestAnIndexOutlastsItsCollision(t *testing.T) {
	t.Parallel()
	for seed := range seeds.Runs / 8 {
		if err := playAcknowledgedWrites(seed, ""); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
	seeds.Needed(t, 432,
		func(seed int) error { return playAcknowledgedWrites(seed, sameIndexRefused) },
		func(seed int) error { return playAcknowledgedWrites(seed, "") })
}

// playAcknowledgedWrites plays two or three writes at once, on nodes that may restart. If all are acknowledged, no
// majority of the replicas may hold values that make a ballot change the index.
func playAcknowledgedWrites(seed int, without rule) error {
	w := newCollidingWorld(seed, scene{calm: true, restarts: true}, without)
	for range 2 + w.rng.IntN(2) {
		w.begin(oracle.Put)
	}
	open := func(c *client) bool { return c.noted.Outcome != oracle.OK }
	for steps := 0; steps < 1000 && (len(w.net) > 0 || slices.ContainsFunc(w.clients, open)); steps++ {
		w.step()
	}
	for _, c := range w.clients {
		c.stop()
	}
	if len(w.net) > 0 || slices.ContainsFunc(w.clients, open) {
		return nil
	}
	replicas := w.sets[0]
	for some := range replicas {
		if some&^replicas != 0 || some.size() < replicas.majority() {
			continue
		}
		var values []value
		for id, n := range w.nodes {
			if some.has(id) {
				values = append(values, n.value)
			}
		}
		if inCollision(values, replicas.majority()) {
			return fmt.Errorf("all writes are acknowledged, and a ballot that finds %+v changes the index", values)
		}
	}
	return nil
}
