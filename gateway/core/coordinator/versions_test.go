package coordinator_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// store has some replicas take a value of k, as if its gateway had died before it reached the others.
func (c *cluster) store(t *testing.T, op wire.Op, v record.Version, value string, ids ...string) {
	t.Helper()
	for _, id := range ids {
		c.tell(t, id, &wire.Request{Op: op, ReplicaSet: c.view.Load().ReplicaSet(hashring.SlotOf("k")), Key: "k",
			Record: record.Record{Key: "k", Version: v, Value: []byte(value)}})
	}
}

func mustGet(t *testing.T, co *coordinator.Coordinator, key string) record.Record {
	t.Helper()
	rec, err := co.Get(t.Context(), key, coordinator.ReadOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return rec
}

func TestGatewaysWithTheSameTimeGiveAKeyTwoIndexes(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		stopped, indexes := time.Now(), map[uint64]bool{}
		for writer := range uint64(5) {
			clock := record.NewClock(func() time.Time { return stopped }, writer+1, 5*time.Second)
			co := c.newCoordinator(c.view.Load, c, clock, coordinator.Options{})
			v := mustPut(t, co, "k", fmt.Sprint(writer))
			if rec := mustGet(t, co, "k"); indexes[v.Index()] || rec.Known() != v {
				t.Fatalf("write %d has %v and is read as %v, after the indexes %v", writer, v, rec.Known(), indexes)
			}
			indexes[v.Index()] = true
		}
	})
}

// A client has read x. Then y, which has the same index, turns up on the one replica that x hasn't reached.
func TestAValueThatHasCollidedGetsAnotherIndex(t *testing.T) {
	for name, then := range map[string]func(*testing.T, *cluster, record.Version){
		"a read finds both": func(_ *testing.T, c *cluster, _ record.Version) { c.kill("a") },
		"anti-entropy has replaced x": func(t *testing.T, c *cluster, y record.Version) {
			c.store(t, wire.OpRepair, y, "y", "a", "b")
		},
		"and all have restarted": func(t *testing.T, c *cluster, y record.Version) {
			c.store(t, wire.OpRepair, y, "y", "a", "b")
			for _, id := range c.ids {
				c.restart(id)
			}
		},
		"a handoff has replaced x": func(_ *testing.T, c *cluster, _ record.Version) {
			c.kill("a")
			c.moveTo(append(c.join("d", "e"), "c")...)
			c.passing("b", "c", "d", "e")
			time.Sleep(time.Minute) // fake time
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				co, x, y := c.coordinator(9, 0, coordinator.Options{}), versionIn(0, 1), versionIn(0, 2)
				c.store(t, wire.OpWrite, x, "x", "a", "b")
				c.store(t, wire.OpWrite, y, "y", "c")
				then(t, c, y)
				first := mustGet(t, co, "k")
				if string(first.Value) != "y" || first.Known().Index() <= x.Index() {
					t.Fatalf("k is %q at index %d, want y above %d", first.Value, first.Known().Index(), x.Index())
				}
				if again := mustGet(t, co, "k"); again.Known() != first.Known() {
					t.Errorf("k is known as %v, and then as %v", first.Known(), again.Known())
				}
			})
		})
	}
}

func TestAValueThatHasWonACollisionKeepsItsVersion(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co, x, y := c.coordinator(9, 0, coordinator.Options{}), versionIn(0, 1), versionIn(0, 2)
		c.store(t, wire.OpWrite, x, "x", "a")
		c.store(t, wire.OpWrite, y, "y", "b", "c")
		c.store(t, wire.OpRepair, y, "y", "a")
		if before, _, err := co.Change(t.Context(), "k", func(record.Record) *record.Record { return nil }); err != nil ||
			before.Known() != y || mustGet(t, co, "k").Known() != y {
			t.Errorf("k is known as %v, %v, want %v", before.Known(), err, y)
		}
	})
}

// Only a takes y, since others hold x with the same index. z replaces both before y's gateway can look.
func TestAWriteThatCollidesAndIsOverwrittenIsAcknowledged(t *testing.T) {
	for _, holdersOfX := range [][]string{{"b", "c"}, {"b"}} {
		inCluster(t, func(t *testing.T, c *cluster) {
			z := versionIn(time.Second, 3)
			var collide, overwrite sync.Once
			co := c.intercepted(2, coordinator.Options{}, func(m message) {
				collide.Do(func() {
					c.store(t, wire.OpWrite, record.Version{HLC: m.Record.Version.HLC, Writer: 1}, "x", holdersOfX...)
					c.store(t, wire.OpWrite, z, "z", c.ids[1+len(holdersOfX):]...)
				})
				if m.Op != wire.OpWrite {
					overwrite.Do(func() { c.store(t, wire.OpWrite, z, "z", c.ids...) })
				}
				c.deliver(m)
			})
			mustPut(t, co, "k", "y")
			wantValue(t, co, "k", "z") // a client may have read y before z, so y must not come back
		})
	}
}

// Below a ballot, replicas can't say "never", so other plain writes in flight could end as unknown.
func TestACollisionTakesABallotOnlyOnAQuietKey(t *testing.T) {
	for want, busy := range map[string]bool{"z": true, "y": false} {
		inCluster(t, func(t *testing.T, c *cluster) {
			sent, ballot := 0, false
			co := c.intercepted(2, coordinator.Options{}, func(m message) {
				if sent++; sent == 1 {
					c.store(t, wire.OpWrite, record.Version{HLC: m.Record.Version.HLC, Writer: 1}, "x", "b", "c")
				} else if sent == len(c.ids)+1 && busy {
					c.store(t, wire.OpWrite, versionIn(0, 3), "z", c.ids...)
				}
				ballot = ballot || m.Op == wire.OpPrepare
				c.deliver(m)
			})
			if mustPut(t, co, "k", "y"); ballot == busy {
				t.Errorf("another write has followed: %v; a ballot was taken: %v", busy, ballot)
			}
			wantValue(t, co, "k", want)
		})
	}
}

// wantNotAhead fails if a write that has just been acknowledged is dated in the future.
func wantNotAhead(t *testing.T, what string, v record.Version) {
	t.Helper()
	if ahead := time.Until(v.Moment()); ahead > 0 {
		t.Errorf("%s is dated %v ahead", what, ahead)
	}
}

func transact(t *testing.T, co *coordinator.Coordinator, keys ...string) record.Version {
	t.Helper()
	v, err := co.Transact(t.Context(), coordinator.Transaction{Keys: keys, MaxBytes: 1 << 20,
		Decide: func(map[string]record.Record) (changes []record.Record, _ error) {
			for _, key := range keys {
				changes = append(changes, valued(key, "v"))
			}
			return changes, nil
		}})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func TestNoRestartAndNoWrongClockOfANodeDatesAWriteAhead(t *testing.T) {
	for _, tt := range []struct {
		skew      time.Duration // of a's clock when it starts
		restarted []string
	}{{0, []string{"a"}}, {0, []string{"a", "b", "c"}}, {4 * time.Second, []string{"a"}}, {24 * time.Hour, []string{"a"}}} {
		t.Run(fmt.Sprint(tt), func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				co := c.coordinator(1, 0, coordinator.Options{})
				c.nodes["a"].clock.skew.Store(int64(tt.skew))
				for _, id := range tt.restarted {
					c.restart(id)
				}
				c.set("c", func(n *testNode) { n.delay = 30 * time.Millisecond }) // so that a's refusal comes first
				for i := range 5 {
					key := fmt.Sprint("lock", i)
					wantNotAhead(t, "a lock", mustAcquire(t, co, key))
					wantHolder(t, co, key, "s")
					wantNotAhead(t, "a transaction", transact(t, co, "x", "y"))
					wantNotAhead(t, "a plain write", mustPut(t, co, "k", "v"))
				}
			})
		})
	}
}

func TestANodeTakesLocksAgainAfterItsClockWasSetRight(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.nodes["a"].clock.skew.Store(int64(24 * time.Hour))
		c.restart("a")
		c.nodes["a"].clock.skew.Store(0)
		c.kill("b")
		time.Sleep(30 * time.Second) // fake time
		co := c.coordinator(1, 0, coordinator.Options{})
		wantNotAhead(t, "a lock", mustAcquire(t, co, "k"))
		wantNotAhead(t, "a transaction", transact(t, co, "x", "y"))
	})
}

func TestAGatewayThatIsAheadMovesOnlyItsOwnKeys(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		ahead, co := c.coordinator(1, 2*time.Second, coordinator.Options{}), c.coordinator(2, 0, coordinator.Options{})
		keys := []string{"k", "k"}
		for i := 0; keys[1] == "k" || hashring.SlotOf(keys[1]) != hashring.SlotOf("k"); i++ {
			keys[1] = fmt.Sprint("k", i)
		}
		if _, err := ahead.Replace(t.Context(), valued(keys[0], "v"), never); err != nil {
			t.Fatal(err)
		}
		wantValue(t, co, keys[0], "v")
		mustPut(t, co, keys[0], "w")
		wantNotAhead(t, "a lock in the same slot", mustAcquire(t, co, keys[1]))
		wantNotAhead(t, "a plain write", mustPut(t, co, "other", "v"))
	})
}
