package coordinator_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
)

func never(record.Record) bool { return false }

func mustAcquire(t *testing.T, co *coordinator.Coordinator, key string) record.Version {
	t.Helper()
	_, after, err := co.ChangeWithIntent(t.Context(), key, coordinator.Intent{Locking: true},
		func(record.Record) (*record.Record, error) {
			return &record.Record{Value: []byte("leader"), Lock: &record.Lock{Session: "s", Index: 1}}, nil
		})
	if err != nil {
		t.Error(err)
	}
	return after.Version
}

func wantHolder(t *testing.T, co *coordinator.Coordinator, key, want string) {
	t.Helper()
	rec, err := co.Get(t.Context(), key, coordinator.ReadOptions{})
	if err != nil || rec.Holder() != want {
		t.Errorf("%s is held by %q, %v, want %q", key, rec.Holder(), err, want)
	}
}

func TestWhichWritesKeepALock(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		mustAcquire(t, co, "k")
		if _, err := co.Replace(t.Context(), valued("k", "replaced"), never); err != nil {
			t.Fatal(err)
		}
		if _, err := co.PutIf(t.Context(), valued("k", "changed"), present); err != nil {
			t.Fatal(err)
		}
		wantValue(t, co, "k", "changed")
		wantHolder(t, co, "k", "s")
		mustPut(t, co, "k", "put")
		wantHolder(t, co, "k", "")
	})
}

// A Replace has found no lock, and its write is delayed. A gateway whose clock is behind acquires the
// lock meanwhile, also after the nodes have forgotten the ceiling or handed the key over.
func TestALateWriteDoesNotReplaceALock(t *testing.T) {
	tier.CI(t)
	for name, meanwhile := range map[string]func(*cluster){
		"nothing else happens": func(*cluster) {},
		"all nodes restart": func(c *cluster) {
			for _, id := range c.ids {
				c.restart(id)
			}
		},
		"the key moves": func(c *cluster) {
			for _, id := range []string{"d", "e", "f"} {
				c.add(id)
				c.start(id)
			}
			c.moveTo("d", "e", "f")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				// A gateway that is further ahead of the nodes would write by a ballot, and need no ceiling. One that
				// isn't ahead would be protected by the history's ceiling, which a restart sets to the present.
				ahead, behind := c.coordinator(1, record.MaxCeilingLead/2, coordinator.Options{}),
					c.coordinator(2, -2*time.Second, coordinator.Options{})
				var once sync.Once
				_, err := ahead.Replace(t.Context(), valued("k", "late"), func(record.Record) bool {
					once.Do(func() { meanwhile(c); mustAcquire(t, behind, "k") })
					return false
				})
				if err != nil {
					t.Fatal(err)
				}
				wantHolder(t, behind, "k", "s")
			})
		})
	}
}

// Only one node has restarted, so the lock needn't be above the ceiling that it assumes.
func TestOneRestartPushesNoClock(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.restart("a")
		v := mustAcquire(t, c.coordinator(1, 0, coordinator.Options{}), "k")
		if ahead := time.Until(v.Time()); ahead > 0 {
			t.Errorf("the lock's version lies %v ahead", ahead)
		}
	})
}

// Plain writes raise the key's ceiling all the time.
func TestALockGetsThroughPlainWrites(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		var done atomic.Bool
		var writers sync.WaitGroup
		for writer := range 3 {
			co := c.connected(1+writer, 0)
			for range 8 {
				writers.Go(func() {
					for i := 0; !done.Load() && i < 1000; i++ {
						if _, err := co.Replace(t.Context(), valued("k", fmt.Sprint(i)), never); err != nil {
							t.Error(err)
						}
					}
				})
			}
		}
		time.Sleep(100 * time.Millisecond) // fake time
		co := c.connected(0, 0)
		mustAcquire(t, co, "k")
		done.Store(true)
		writers.Wait()
		wantHolder(t, co, "k", "s")
	})
}

// A gateway freezes between the check of a fenced write and its accept. Whoever reads the key
// meanwhile must end that try: what it has seen is what the next try finds.
func TestNoReadPassesAnIntent(t *testing.T) {
	for name, read := range map[string]func(*mirror){
		"a read":        func(m *mirror) { wantValue(m.t, m.co, "app/0000", "v") },
		"a list":        func(m *mirror) { listAll(m.t, m.co, "app/", 10) },
		"a cached list": func(m *mirror) { _, _ = m.follow() },
		"a scan":        func(m *mirror) { m.scan() },
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				m, tries := newMirror(t, c, 1), 0
				_, _, err := c.coordinator(2, 0, coordinator.Options{}).ChangeWithIntent(t.Context(), "app/0000",
					coordinator.Intent{Checks: true}, func(record.Record) (*record.Record, error) {
						if tries++; tries > 1 {
							return nil, nil // the lock is lost by now
						}
						read(m)
						return &record.Record{Value: []byte("late")}, nil
					})
				if err != nil {
					t.Fatal(err)
				}
				wantValue(t, m.co, "app/0000", "v")
			})
		})
	}
}

// Two transactions of one gateway each check the key that the other one writes.
func TestIntentsThatCheckEachOther(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co, began := c.connected(0, 0), time.Now()
		var both sync.WaitGroup
		var written atomic.Int32
		for key, other := range map[string]string{"x": "y", "y": "x"} {
			both.Go(func() {
				_, after, err := co.ChangeWithIntent(t.Context(), key, coordinator.Intent{Checks: true},
					func(record.Record) (*record.Record, error) {
						rec, err := co.Get(t.Context(), other, coordinator.ReadOptions{UnderIntent: true})
						if rec.Exists() {
							return nil, err
						}
						return &record.Record{Value: []byte("first")}, err
					})
				if err != nil {
					t.Error(err)
				}
				if after.Exists() {
					written.Add(1)
				}
			})
		}
		both.Wait()
		if took := time.Since(began); written.Load() != 1 || took > time.Second { // fake time
			t.Errorf("%d keys are written after %v, want one", written.Load(), took)
		}
	})
}

// Clients of five gateways count a key up. Each write that says no has no effect, and none is in doubt.
func TestAContendedConditionalWriteIsNeverUnknown(t *testing.T) {
	tier.CI(t)
	for name, trouble := range map[string]func(*cluster){
		"all is well":       func(*cluster) {},
		"a replica is down": func(c *cluster) { c.set("c", func(n *testNode) { n.down = true }) },
		"plain writes": func(c *cluster) {
			co := c.coordinator(9, 0, coordinator.Options{})
			for range 100 {
				_, _ = co.Put(c.t.Context(), valued("k", "0"))
				time.Sleep(2 * time.Millisecond) // fake time
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				var clients sync.WaitGroup
				var acknowledged, unknown atomic.Int64
				clients.Go(func() { trouble(c) })
				for writer := range uint64(5) {
					co := c.coordinator(1+writer, 0, coordinator.Options{})
					for range 2 {
						clients.Go(func() {
							for range 30 {
								a, u := count(t, co)
								acknowledged.Add(int64(a))
								unknown.Add(int64(u))
							}
						})
					}
				}
				clients.Wait()
				// With two replicas, an accept is seldom refused by just one of them.
				traces := c.count(wire.OpTrace)
				if unknown.Load() > 0 || (traces == 0 && name != "a replica is down") {
					t.Errorf("%d writes are unknown, after %d traces", unknown.Load(), traces)
				}
				if name != "plain writes" {
					wantValue(t, c.coordinator(8, 0, coordinator.Options{}), "k", fmt.Sprint(acknowledged.Load()))
				}
			})
		})
	}
}

// A slowStore takes 3 ms of fake time for an fsync.
type slowStore struct{ store.Store }

func (s slowStore) Apply(b store.Batch) error {
	time.Sleep(3 * time.Millisecond)
	return s.Store.Apply(b)
}

func (c *cluster) slowDisks() {
	for _, id := range c.ids {
		c.kill(id)
		c.nodes[id].store = slowStore{c.nodes[id].store}
		c.start(id)
	}
	time.Sleep(2 * record.DefaultMaxSkew) // fake time; the ceilings that a restart assumes are past
}

// The reads that raise the slot's ceiling during each fsync are those of the acquiring gateway itself.
func TestALockGetsThroughTheWritesOfItsOwnGateway(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.slowDisks()
		neighbour := ""
		for i := 0; hashring.SlotOf(neighbour) != hashring.SlotOf("k"); i++ {
			neighbour = fmt.Sprint("n", i)
		}
		co := c.connected(1, 0)
		var done atomic.Bool
		var writers sync.WaitGroup
		for range 2 {
			writers.Go(func() {
				for !done.Load() {
					_, _ = co.Replace(t.Context(), valued(neighbour, "x"), func(record.Record) bool { return true })
				}
			})
		}
		time.Sleep(20 * time.Millisecond) // fake time
		v := mustAcquire(t, co, "k")
		done.Store(true)
		writers.Wait()
		if prepares, ahead := c.count(wire.OpPrepare), time.Until(v.Time()); prepares > 12 ||
			ahead > 100*time.Millisecond {
			t.Errorf("the lock takes %d prepares, and its version lies %v ahead", prepares, ahead)
		}
	})
}

// A gateway is frozen behind its intent, and 4,000 others read the key. One of their ballots must win.
func TestAFleetGetsPastAnAbandonedIntent(t *testing.T) {
	tier.CI(t)
	inCluster(t, func(t *testing.T, c *cluster) {
		c.slowDisks()
		co := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, co, "k", "v")
		var failed atomic.Int64
		fleet := sync.OnceFunc(func() {
			var readers sync.WaitGroup
			for i := range uint64(4000) {
				reader := c.coordinator(10+i, 0, coordinator.Options{})
				readers.Go(func() {
					time.Sleep(time.Duration(i) * 50 * time.Microsecond) // fake time
					if _, err := reader.Get(t.Context(), "k", coordinator.ReadOptions{}); err != nil {
						failed.Add(1)
					}
				})
			}
			readers.Wait()
		})
		_, _, _ = co.ChangeWithIntent(t.Context(), "k", coordinator.Intent{Checks: true},
			func(record.Record) (*record.Record, error) { fleet(); return nil, nil })
		if prepares := c.count(wire.OpPrepare); failed.Load() > 0 || prepares > 3000 {
			t.Errorf("%d reads fail, after %d prepares", failed.Load(), prepares)
		}
	})
}

// A ballot stalls for most of the timeout, as on a node that has just joined. A read has no outcome that could be left in
// doubt, so it uses all of its time to wait for that ballot.
func TestAReadOutlastsASlowBallot(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, co, "k", "v")
		var reader sync.WaitGroup
		defer reader.Wait()
		_, _, _ = co.ChangeWithIntent(t.Context(), "k", coordinator.Intent{Checks: true},
			func(record.Record) (*record.Record, error) {
				reader.Go(func() {
					if rec, err := co.Get(t.Context(), "k", coordinator.ReadOptions{}); err != nil || string(rec.Value) != "v" {
						t.Errorf("Get = %q, %v", rec.Value, err)
					}
				})
				time.Sleep(1700 * time.Millisecond) // fake time
				return nil, nil
			})
	})
}

// The check takes all of the time. The write isn't sent, and no intent is left for readers to wait for.
func TestASlowCheckLeavesNothingInDoubt(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, co, "k", "v")
		_, _, err := co.ChangeWithIntent(t.Context(), "k", coordinator.Intent{Checks: true},
			func(record.Record) (*record.Record, error) {
				time.Sleep(3 * time.Second) // fake time
				return &record.Record{Value: []byte("late")}, nil
			})
		wantError(t, err, limits.ErrOverloaded, true, "took too long")
		c.messages.Wait()
		prepares := c.count(wire.OpPrepare)
		if wantValue(t, co, "k", "v"); c.count(wire.OpPrepare) != prepares {
			t.Error("the next read needs a ballot")
		}
	})
}

// Only a takes the accept before a plain write replaces it. Then a and b restart, and forget who had
// accepted what. All nodes are up, so the error must not blame one that is down.
func TestAnUnknownOutcomeNamesItsCause(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co, other := c.coordinator(1, 0, coordinator.Options{}), c.coordinator(2, 0, coordinator.Options{})
		mustPut(t, co, "k", "v")
		c.messages.Wait()
		forgotten := make(chan struct{})
		for _, id := range []string{"b", "c"} {
			c.nodes[id].before(wire.OpAccept, func() { <-forgotten })
		}
		var race sync.WaitGroup
		defer race.Wait()
		race.Go(func() {
			defer close(forgotten)
			time.Sleep(10 * time.Millisecond) // fake time
			if _, err := other.Put(t.Context(), valued("k", "plain")); err != nil {
				t.Error(err)
			}
			c.restart("a")
			c.restart("b")
		})
		_, err := co.PutIf(t.Context(), valued("k", "conditional"), present)
		if wantError(t, err, coordinator.ErrOutcomeUnknown, false, "has restarted"); strings.Contains(
			fmt.Sprint(err), "that are down") {
			t.Errorf("all nodes are up, and the error is: %v", err)
		}
	})
}
