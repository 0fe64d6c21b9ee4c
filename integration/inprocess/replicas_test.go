package inprocess_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// Three replicas become five by a rolling restart of the nodes, and no request fails. After that, any two nodes may
// fail. The gateways keep -replicas 3 throughout.
func TestMoreReplicasByARollingRestart(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{Nodes: 6, Gateways: 2}, func(t *testing.T, c *inprocess.Cluster) {
		deleted := storeAndDelete(t, c)
		keys := inprocess.NumberedKeys("old/", 100, "from before")
		c.Store(t, "g1", keys)
		client := c.ConsulClient(t, c.Address(t, "g1"))
		holder, rival := newSession(t, client, api.SessionBehaviorRelease), newSession(t, client, api.SessionBehaviorRelease)
		acquire := func(session string, want bool) {
			t.Helper()
			if held, _, err := client.KV().Acquire(&api.KVPair{Key: "lock", Session: session}, nil); held != want || err != nil {
				t.Fatalf("acquire = %v, %v; want %v", held, err, want)
			}
		}
		acquire(holder, true)

		stop := keepUsing(t, c, len(keys), holder, rival)
		for _, id := range c.Nodes() {
			if err := hasReplicas(t, c, 3, 2); err != nil {
				t.Fatalf("before the restart of %s: %v", id, err)
			}
			c.Stop(t, id)
			c.Start(t, id, "-replicas", "5")
			awaitInSync(t, c, id)
			c.WaitWhole(t)
		}
		load.Eventually(t, inprocess.Patience, "the raise", func() error { return hasReplicas(t, c, 5, 3) })
		for _, id := range c.Nodes() {
			awaitInSync(t, c, id)
		}
		if generation := c.Generation(t); generation != 1 {
			t.Errorf("the generation is %d, want 1", generation)
		}
		stop()
		deleted.expectBackfilled(t)

		c.Kill(t, "n2", "n5")
		deleted.expectUndone(t)
		stop = keepUsing(t, c, len(keys), holder, rival)
		c.Store(t, "g2", inprocess.NumberedKeys("new/", 100, "from after"))
		time.Sleep(5 * time.Second)
		stop()
		time.Sleep(2 * time.Minute) // four nodes are too few for an eviction
		c.ExpectKeys(t, "g1", "new/", inprocess.NumberedKeys("new/", 100, "from after"))
		c.ExpectKeys(t, "g2", "old/", keys)
		if released, _, err := client.KV().Release(&api.KVPair{Key: "lock", Session: holder}, nil); !released {
			t.Fatal("the lock isn't released:", err)
		}
		acquire(rival, true)
		acquire(holder, false)
	})
}

// hasReplicas returns an error unless each gateway's /status has these numbers.
func hasReplicas(t *testing.T, c *inprocess.Cluster, replicas, quorum int) error {
	for _, name := range c.Gateways() {
		var status struct {
			Replicas int
			Quorum   int `json:"write_quorum"`
		}
		err := c.Client.Ask(t, c.Address(t, name), "/status", &status)
		if err != nil || status.Replicas != replicas || status.Quorum != quorum {
			return fmt.Errorf("/status of %s has %+v (%v), want %d and %d", name, status, err, replicas, quorum)
		}
	}
	return nil
}

func awaitInSync(t *testing.T, c *inprocess.Cluster, id string) {
	t.Helper()
	load.Eventually(t, inprocess.Patience, id+" is in sync", func() error {
		if r := c.Client.Do(t.Context(), "GET", c.Address(t, id), "/in-sync", nil); r.Status != 200 {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
}

// keepUsing has a client at each gateway repeat useOnce until stop is called. Any error fails the test.
func keepUsing(t *testing.T, c *inprocess.Cluster, listed int, holder, rival string) (stop func()) {
	var clients sync.WaitGroup
	var done atomic.Bool
	for _, name := range c.Gateways() {
		kv := c.ConsulClient(t, c.Address(t, name)).KV()
		clients.Go(func() {
			round := 0
			for ; !done.Load(); round++ {
				if err := useOnce(kv, fmt.Sprint("busy/", name, "/", round), listed, holder, rival); err != nil {
					t.Errorf("round %d at %s: %v", round, name, err)
					return
				}
				time.Sleep(100 * time.Millisecond)
			}
			t.Logf("%d rounds at %s", round, name)
		})
	}
	stop = func() { done.Store(true); clients.Wait() }
	t.Cleanup(stop)
	return stop
}

// useOnce writes and reads a key, renames it in a transaction, lists the folder old/, and contends for the lock.
func useOnce(kv *api.KV, key string, listed int, holder, rival string) error {
	if _, err := kv.Put(&api.KVPair{Key: key, Value: []byte(key)}, nil); err != nil {
		return fmt.Errorf("put: %w", err)
	}
	if pair, _, err := kv.Get(key, nil); err != nil || pair == nil || string(pair.Value) != key {
		return fmt.Errorf("get = %v, %v", pair, err)
	}
	if ok, _, _, err := kv.Txn(api.KVTxnOps{{Verb: api.KVDelete, Key: key}, {Verb: api.KVSet, Key: key + "+"}}, nil); !ok {
		return fmt.Errorf("the transaction fails: %v", err)
	}
	if pairs, _, err := kv.List("old/", nil); err != nil || len(pairs) != listed {
		return fmt.Errorf("the list has %d keys, want %d: %v", len(pairs), listed, err)
	}
	if held, _, err := kv.Acquire(&api.KVPair{Key: "lock", Session: rival}, nil); held || err != nil {
		return fmt.Errorf("the rival's acquire = %v, %v", held, err)
	}
	if pair, _, err := kv.Get("lock", nil); err != nil || pair == nil || pair.Session != holder {
		return fmt.Errorf("the lock is %+v, %v", pair, err)
	}
	return nil
}
