package repair_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/sessions"
	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

// fakeSessions is a Consul with sessions.
type fakeSessions struct {
	mu        sync.Mutex
	alive     map[string]bool
	unlisted  bool  // List shows none of them
	lookErr   error // what Look fails with
	index     uint64
	changed   chan struct{}
	looks     int
	lists     int
	following int // blocking queries under way
}

func (f *fakeSessions) with(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fakeSessions) end(id string) {
	f.with(func() {
		delete(f.alive, id)
		close(f.changed)
		f.index, f.changed = f.index+1, make(chan struct{})
	})
}

func (f *fakeSessions) Look(_ context.Context, id string) (_ record.Lock, alive bool, err error) {
	f.with(func() { f.looks++; alive, err = f.alive[strings.ToLower(id)] && f.lookErr == nil, f.lookErr })
	return record.Lock{}, alive, err
}

func (f *fakeSessions) List(ctx context.Context, index uint64) ([]string, uint64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if changed := f.changed; index == f.index {
		f.following++
		f.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		f.mu.Lock()
		f.following--
	}
	if f.lists++; f.unlisted {
		return nil, f.index, nil
	}
	return slices.Collect(maps.Keys(f.alive)), f.index, nil
}

// A lockCluster has the nodes a, b and z, and a Consul with the sessions s and t.
type lockCluster struct {
	*replicatest.Cluster
	consul *fakeSessions
	all    []string // the nodes, in the order of the replicas of the key k
}

func withLocks(t *testing.T, test func(*lockCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &lockCluster{
			Cluster: replicatest.New(t, repair.Options{Every: time.Hour}, "a", "b", replicatest.OnDisk),
			consul: &fakeSessions{alive: map[string]bool{"s": true, "t": true}, index: 1,
				changed: make(chan struct{})}}
		time.Sleep(20 * time.Second) // fake time, as in all these tests
		for _, replica := range c.View.Load().Replicas(hashring.SlotOf("k")) {
			c.all = append(c.all, replica.ID)
		}
		test(c)
	})
}

// unlock runs Unlock on these nodes until the test ends.
func (c *lockCluster) unlock(ids ...string) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	c.T.Cleanup(func() { cancel(); running.Wait() })
	for _, id := range ids {
		h := c.Nodes[id]
		co, err := coordinator.New(c.View.Load, caller{c.Peers(id)}, h.Clock, coordinator.Options{Self: id})
		if err != nil {
			c.T.Fatal(err)
		}
		running.Go(func() { _ = repair.Unlock(ctx, h.Replica, co, c.consul, gatewaysTime) })
	}
}

// gatewaysTime is the time by which lock delays are judged. The nodes' own clocks are behind it.
func gatewaysTime() time.Time { return time.Now().Add(4 * time.Second) }

// store stores the value v with a lock on these nodes.
func (c *lockCluster) store(key string, lock record.Lock, ids ...string) {
	time.Sleep(time.Millisecond)
	rec := record.Record{Key: key, Value: []byte("v"), Version: c.At(0), Lock: &lock}
	for _, id := range ids {
		c.Want(id, &wire.Request{Op: wire.OpRepair, Key: key, Record: rec}, wire.OK)
	}
}

func (c *lockCluster) wantHolder(key, session string, ids ...string) {
	c.T.Helper()
	for _, id := range ids {
		if rec, _, err := c.Nodes[id].Data.Get(key); err != nil || rec.Holder() != session {
			c.T.Errorf("on %s, %q holds %s (%v), want %q", id, rec.Holder(), key, err, session)
		}
	}
}

func (c *lockCluster) asked() (looks, following int) {
	c.consul.with(func() { looks, following = c.consul.looks, c.consul.following })
	return looks, following
}

func TestKeysOfAnEndedSessionAreFreedAtOnce(t *testing.T) {
	withLocks(t, func(c *lockCluster) {
		c.unlock(c.all...)
		time.Sleep(5 * time.Second)
		if _, following := c.asked(); following != 0 {
			c.T.Errorf("%d nodes follow the sessions without a lock", following)
		}
		for i := range 200 {
			c.store(fmt.Sprint("key", i), record.Lock{Session: "S", Delete: i%2 == 1}, c.all...)
		}
		c.store("k", record.Lock{Session: "t"}, c.all...)
		time.Sleep(5 * time.Second)
		c.consul.end("s")
		time.Sleep(200 * time.Millisecond)
		for i := range 200 {
			c.wantHolder(fmt.Sprint("key", i), "", c.all...)
			c.WantHeld(fmt.Sprint("key", i), []string{"v", ""}[i%2], c.all...)
		}
		c.wantHolder("k", "t", c.all...)
		c.consul.end("t")
		time.Sleep(5 * time.Second)
		if looks, following := c.asked(); looks != 4 || following != 0 {
			c.T.Errorf("%d lookups and %d open queries, want 3 for s, 1 for t, and none", looks, following)
		}
	})
}

func TestANodeWithASlowClockShortensNoLockDelay(t *testing.T) {
	withLocks(t, func(c *lockCluster) {
		const delay = 15 * time.Second
		c.unlock(c.all...)
		c.store("k", record.Lock{Session: "s", Delay: delay}, c.all...)
		time.Sleep(5 * time.Second)
		want := gatewaysTime().Add(delay).UnixMilli()
		c.consul.end("s")
		time.Sleep(time.Second)
		if rec, _, err := c.Nodes[c.all[0]].Data.Get("k"); err != nil || rec.Lock.Until < want {
			c.T.Errorf("the lock is %+v (%v), want a delay until %d", rec.Lock, err, want)
		}
	})
}

func TestACopyThatIsFreedStaysACopy(t *testing.T) {
	withLocks(t, func(c *lockCluster) {
		c.unlock(c.all...)
		c.store("key0", record.Lock{Session: "s"}, c.all...)
		copied := record.Record{Key: "key1", Value: []byte("v"), Lock: &record.Lock{Session: "s"},
			Version: c.At(0).By(record.AuthorOf(record.AsCopy(c.T.Context())))}
		for _, id := range c.all {
			c.Want(id, &wire.Request{Op: wire.OpRepair, Key: copied.Key, Record: copied}, wire.OK)
		}
		c.consul.end("s")
		time.Sleep(10 * time.Second)
		for _, key := range []string{"key0", "key1"} {
			rec, _, err := c.Nodes[c.all[0]].Data.Get(key)
			if err != nil || rec.Holder() != "" || rec.Known().IsCopy() != (key == copied.Key) {
				c.T.Errorf("%s has the holder %q and the version %v (%v)", key, rec.Holder(), rec.Known(), err)
			}
		}
	})
}

func TestALongListOfSessionsIsFetchedLessOften(t *testing.T) {
	withLocks(t, func(c *lockCluster) {
		const churn = 1000 // sessions that end in ten seconds
		for i := range 10_000 + churn {
			c.consul.alive[fmt.Sprint(i)] = true
		}
		c.store("k", record.Lock{Session: "s"}, c.all...)
		c.unlock(c.all[0])
		for i := range churn {
			c.consul.end(fmt.Sprint(i))
			time.Sleep(10 * time.Millisecond)
		}
		c.consul.with(func() {
			if c.consul.lists > 11 {
				c.T.Errorf("%d lists in ten seconds, want one each second", c.consul.lists)
			}
		})
		c.consul.end("s")
		time.Sleep(1200 * time.Millisecond)
		c.wantHolder("k", "", c.all...)
	})
}

func TestSessionEndsBeforeItsLockIsStored(t *testing.T) {
	withLocks(t, func(c *lockCluster) {
		c.unlock(c.all...)
		c.store("key", record.Lock{Session: "t"}, c.all...)
		c.consul.end("s")
		time.Sleep(5500 * time.Millisecond)
		c.store("k", record.Lock{Session: "s"}, c.all...)
		time.Sleep(time.Second)
		c.wantHolder("k", "", c.all...)
	})
}

func TestTheListAloneEndsNoSession(t *testing.T) {
	for lookErr, most := range map[error]int{nil: 90, errors.New("down"): 90, sessions.ErrHidden: 9} {
		withLocks(t, func(c *lockCluster) {
			c.consul.unlisted, c.consul.lookErr = true, lookErr
			c.store("k", record.Lock{Session: "s"}, c.all...)
			c.unlock(c.all...)
			time.Sleep(29500 * time.Millisecond)
			c.wantHolder("k", "s", c.all...)
			if looks, _ := c.asked(); looks > most {
				c.T.Errorf("with %v: %d lookups, want at most %d", lookErr, looks, most)
			}
			c.consul.with(func() { c.consul.lookErr = nil })
			c.consul.end("s")
			time.Sleep(11 * time.Second)
			c.wantHolder("k", "", c.all...)
		})
	}
}

// A session is found alive while the list is older than it, and ends before any list shows it.
func TestASessionThatWasNeverListedIsFreedAtOnce(t *testing.T) {
	withLocks(t, func(c *lockCluster) {
		c.store("key", record.Lock{Index: 1, Session: "s"}, c.all...)
		c.unlock(c.all[0])
		time.Sleep(100 * time.Millisecond)
		c.consul.with(func() { c.consul.alive["new"] = true })
		c.store("k", record.Lock{Index: 1, Session: "new"}, c.all...)
		time.Sleep(time.Second)
		if looks, _ := c.asked(); looks != 1 {
			c.T.Fatalf("%d lookups before the session ends, want 1", looks)
		}
		c.consul.end("new")
		time.Sleep(50 * time.Millisecond)
		c.wantHolder("k", "", c.all...)
	})
}

func TestTheNextReplicaFreesALockLater(t *testing.T) {
	withLocks(t, func(c *lockCluster) {
		c.store("k", record.Lock{Session: "gone"}, c.all[1:]...)
		c.unlock(c.all...)
		time.Sleep(1500 * time.Millisecond)
		c.wantHolder("k", "gone", c.all[1:]...)
		time.Sleep(2 * time.Second)
		c.wantHolder("k", "", c.all...)
	})
}

func TestAStaleReplicaLeavesTheNextHolderAlone(t *testing.T) {
	withLocks(t, func(c *lockCluster) {
		c.store("k", record.Lock{Session: "gone"}, c.all...)
		c.store("k", record.Lock{Session: "t"}, c.all[1:]...)
		before, _ := c.Nodes[c.all[1]].Data.Head("k")
		c.unlock(c.all[0])
		time.Sleep(10 * time.Second)
		c.wantHolder("k", "t", c.all[1:]...)
		if after, _ := c.Nodes[c.all[1]].Data.Head("k"); after.Version != before.Version {
			c.T.Errorf("the key was written again: version %v, before %v", after.Version, before.Version)
		}
	})
}

// Another session gets the lock between the read and the ballot of the node that frees it.
func TestALockThatChangesHandsMeanwhileStays(t *testing.T) {
	withLocks(t, func(c *lockCluster) {
		c.store("k", record.Lock{Session: "gone"}, c.all...)
		next := record.Record{Key: "k", Version: c.At(-time.Millisecond), Lock: &record.Lock{Session: "t"}}
		c.Interfere(func(_, to string, req *wire.Request) *wire.Response {
			if req.Op == wire.OpPrepare {
				c.Ask(to, &wire.Request{Op: wire.OpRepair, Key: "k", Record: next})
			}
			return nil
		})
		c.unlock(c.all[0])
		time.Sleep(10 * time.Second)
		c.wantHolder("k", "t", c.all...)
	})
}

func TestLocksAreFoundAfterARestartAndLeaveWithTheirSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const z = replicatest.OnDisk
		c := &lockCluster{Cluster: replicatest.New(t, repair.Options{}, "a", "b", z, "d")}
		time.Sleep(20 * time.Second)
		c.store("k", record.Lock{Session: "s"}, "a", "b", z)
		c.store("key", record.Lock{Index: 1}, "a", "b", z) // released
		c.Kill(z)
		c.Start(z)
		synctest.Wait()
		if n := c.Nodes[z].Locked().Len(); n != 1 {
			t.Errorf("%d locks after a restart, want 1", n)
		}
		c.Move("a", "b", "d")
		time.Sleep(time.Minute)
		if old, next := c.Nodes[z].Locked().Len(), c.Nodes["d"].Locked().Len(); old != 0 || next != 1 {
			t.Errorf("the old replica has %d locks and the new one %d, want 0 and 1", old, next)
		}
	})
}
