package inprocess_test

import (
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/protocol/asof"
	"ringkv/integration/inprocess"
)

// expectCreated checks the CreateIndex of app/k, in a GET and in a list, at an address that may have a path.
func expectCreated(t *testing.T, c *inprocess.Cluster, path, when string, want uint64) {
	t.Helper()
	kv := c.ConsulClient(t, "http://"+c.Address(t, "g1")+path).KV()
	pair, _, err := kv.Get("app/k", nil)
	if pair == nil || pair.CreateIndex != want || pair.ModifyIndex <= want {
		t.Fatalf("%s, the key is %+v, %v, want the CreateIndex %d below its ModifyIndex", when, pair, err, want)
	}
	for range 3 { // the cache serves a list that is repeated
		if pairs, _, err := kv.List("app/", nil); len(pairs) != 1 || pairs[0].CreateIndex != want {
			t.Fatalf("%s, the list is %+v, %v, want the CreateIndex %d", when, pairs, err, want)
		}
	}
}

func TestTheCreateIndexOutlastsEveryWrite(t *testing.T) {
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		d, client := newRolloutDriver(t, c), c.ConsulClient(t, c.Address(t, "g1"))
		d.expect(200, "PUT", "/kv/app/k", "first")
		first, _, err := client.KV().Get("app/k", nil)
		if err != nil {
			t.Fatal(err)
		}
		session := lockedKey(t, client, "other", api.SessionEntry{LockDelay: time.Millisecond})
		const txn = `[{"KV":{"Verb":"set","Key":"app/k","Value":"eA=="}},{"KV":{"Verb":"set","Key":"b"}}]`
		var moments []string
		for _, r := range [][3]string{
			{"PUT", "/kv/app/k", "1"}, {"PUT", "/v1/kv/app/k", "2"}, {"PUT", "/v1/txn", txn},
			{"PUT", "/v1/kv/app/k?ttl=1h", "3"}, {"PUT", "/v1/kv/app/k?ttl=2h", "3"},
			{"PUT", "/v1/kv/app/k?acquire=" + session, "4"}, {"PUT", "/v1/session/destroy/" + session, ""},
		} {
			d.expect(200, r[0], r[1], r[2])
			expectCreated(t, c, "", "after "+r[1], first.CreateIndex)
			time.Sleep(time.Second)
			moments = append(moments, time.Now().UTC().Format(time.RFC3339Nano))
			time.Sleep(time.Second)
		}
		version := c.Client.Get(t.Context(), c.Address(t, "g1"), "app/k").Version
		undone := c.Client.Do(t.Context(), "POST", c.Address(t, "g1"), "/undo/app/k?to="+moments[0], nil, `If-Match: "`+version+`"`)
		if undone.Status != 200 {
			t.Fatalf("the undo = %v", undone)
		}
		expectCreated(t, c, "", "after an undo", first.CreateIndex)
		d.reach("app/", d.change("app/k", "planned"))
		expectCreated(t, c, "/as/m1", "in a rollout", first.CreateIndex)

		time.Sleep(asof.Skew)
		for _, id := range c.Nodes() {
			c.Restart(t, id)
			c.WaitWhole(t)
		}
		expectCreated(t, c, "", "after restarts", first.CreateIndex)
		for _, at := range moments {
			expectCreated(t, c, "/at/"+at, "as of "+at, first.CreateIndex)
		}
	})
}

func TestTheCreateIndexMovesToNewNodesWithItsHistory(t *testing.T) {
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		c.Store(t, "g1", inprocess.Keys{"app/k": "first"})
		first, _, err := c.ConsulClient(t, c.Address(t, "g1")).KV().Get("app/k", nil)
		if err != nil {
			t.Fatal(err)
		}
		c.Store(t, "g1", inprocess.Keys{"app/k": "second"})
		d := storeAndDelete(t, c)
		c.Store(t, "g1", inprocess.Keys{"app/k": "third"})
		for _, id := range []string{"n4", "n5", "n6"} {
			c.Start(t, id)
		}
		c.WaitRing(t, "n1", "n2", "n3", "n4", "n5", "n6")
		d.leave(t, "n1", "n2", "n3")
		d.expectBackfilled(t)
		expectCreated(t, c, "", "on new nodes", first.CreateIndex)
		expectCreated(t, c, "/at/"+d.then.UTC().Format(time.RFC3339Nano), "in their history", first.CreateIndex)
	})
}
