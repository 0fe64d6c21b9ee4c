package coordinator_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/wire"
)

// c is down, and only a holds the newest value. A read brings that value to b, but a newer one gets
// there first. No replica is left to bring the value to, so the read has to begin again.
func TestReadOvertakenByAWriteWhileANodeIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 3, "a", "b", "c")
		reader := c.coordinator(1, 0, coordinator.Options{})
		writer := c.coordinator(2, 0, coordinator.Options{})
		put := func(value string) error {
			_, err := writer.Put(t.Context(), valued("k", value))
			return err
		}
		if err := put("first"); err != nil {
			t.Fatal(err)
		}
		c.passing("a", "b")
		c.set("c", func(n *testNode) { n.down = true })
		c.nodes["b"].refuseWrites(wire.Full)
		if err := put("on a alone"); err == nil {
			t.Fatal("a write is acknowledged that only a has stored")
		}
		c.nodes["b"].refuseWrites(0)
		var once sync.Once
		c.nodes["b"].before(wire.OpWriteBack, func() {
			once.Do(func() {
				if err := put("newest"); err != nil {
					t.Error(err)
				}
			})
		})
		rec, err := reader.Get(t.Context(), "k", coordinator.ReadOptions{})
		if err != nil || string(rec.Value) != "newest" {
			t.Errorf("Get = %q, %v, want the newest value", rec.Value, err)
		}
	})
}

// c is down. A plain write reaches a, and a conditional one builds on it before it reaches b. Only c could still
// accept it, but a and b can tell that it has taken effect.
func TestWriteOvertakenByABallotDoesNotWaitForANodeThatIsDown(t *testing.T) {
	for name, fail := range map[string]func(*testNode){
		"dead":   func(n *testNode) { n.down = true },
		"frozen": func(n *testNode) { n.deaf, n.silent = true, true },
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				c.set("c", fail)
				c.passing("a", "b")
				other := c.coordinator(2, 0, coordinator.Options{})
				co := c.intercepted(1, coordinator.Options{}, func(m message) {
					if m.Op != wire.OpWrite || m.node != "b" {
						c.deliver(m)
						return
					}
					c.messages.Go(func() {
						time.Sleep(5 * time.Millisecond) // fake time
						if _, _, err := other.Change(t.Context(), "k", appendX); err != nil {
							t.Error(err)
						}
						c.deliver(m)
					})
				})
				began := time.Now()
				_, err := co.Replace(patient(t), valued("k", "w"), never)
				if took := time.Since(began); err != nil || took > time.Second {
					t.Errorf("the write ends after %v with %v, want it committed without a wait for c", took, err)
				}
				wantValue(t, other, "k", "wx")
			})
		})
	}
}

// Only a gets x in time. When x reaches b and c, they have had more writes than they remember, so they can't say whether
// they once held x. A write that has read the key first needs no such proof: it counts as just before the newer ones.
func TestAWriteThatManyOthersOvertakeHasAKnownOutcome(t *testing.T) {
	for _, withBallot := range []bool{false, true} {
		inCluster(t, func(t *testing.T, c *cluster) {
			rival := c.coordinator(9, 0, coordinator.Options{})
			co := c.intercepted(2, coordinator.Options{}, func(m message) {
				if m.Op == wire.OpWrite && m.node != "a" {
					c.deliverAfter(500*time.Millisecond, m)
				} else {
					c.deliver(m)
				}
			})
			var rivals sync.WaitGroup
			rivals.Go(func() {
				time.Sleep(20 * time.Millisecond) // fake time
				for i := range 40 {
					if _, err := rival.Replace(t.Context(), valued("k", "y"), never); err != nil {
						t.Error(err)
					}
					if withBallot && i == 20 { // b and c then reject x, and its gateway has to trace it
						if _, err := overwrite(t.Context(), rival, 0); err != nil {
							t.Error(err)
						}
					}
				}
			})
			if _, err := co.Replace(t.Context(), valued("k", "x"), never); err != nil {
				t.Errorf("withBallot=%v: %v", withBallot, err)
			}
			rivals.Wait()
			wantValue(t, rival, "k", "y")
		})
	}
}
