package inprocess_test

import (
	"fmt"
	"sort"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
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
	tier.CI(t)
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

// A change that a dry run accepts must fit, although the dry run doesn't know the CreateIndex of the keys.
func TestTheCreateIndexTakesNothingFromTheLimitOfATransaction(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	const maxValue = 4096
	limit := []string{"-max-value", fmt.Sprint(maxValue)}
	inprocess.Test(t, inprocess.Options{NodeArgs: limit, GatewayArgs: limit}, func(t *testing.T, c *inprocess.Cluster) {
		addr := c.Address(t, "g1")
		c.Store(t, "g1", inprocess.Keys{"app/k": "first", "other": "first"})
		first, _, err := c.ConsulClient(t, addr).KV().Get("app/k", nil)
		if err != nil {
			t.Fatal(err)
		}
		versions := [2]string{c.Client.Get(t.Context(), addr, "app/k").Version, c.Client.Get(t.Context(), addr, "other").Version}
		apply := func(query string, size int) load.Reply {
			body := fmt.Sprintf(`{"keys":[{"key":"app/k","version":%q,"value":%q,"type":"text/plain"},`+
				`{"key":"other","version":%q,"value":"v","type":"text/plain"}]}`,
				versions[0], strings.Repeat("v", size), versions[1])
			return c.Client.Do(t.Context(), "POST", addr, "/apply/"+query, &body)
		}
		tooLarge := sort.Search(maxValue, func(size int) bool { return apply("?dry-run", size).Status != 200 })
		r := apply("", tooLarge-1)
		if r.Status != 200 {
			t.Fatalf("the largest change that passes a dry run gets %v", r)
		}
		expectCreated(t, c, "", "after the largest change", first.CreateIndex)
	})
}

// Whoever finishes a transaction has to read its decision, also if that is above -max-value.
func TestTheLargestDecisionCanBeRead(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	const maxValue = 8 << 20 // that of SkewedCoordinator
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		co := c.SkewedCoordinator(t, "s1", 0)
		decision := record.Record{Key: record.DecisionPrefix + "large", Value: make([]byte, maxValue+record.MaxCreatedBytes)}
		if _, err := co.Put(t.Context(), decision); err != nil {
			t.Fatal(err)
		}
		if got, err := co.Get(t.Context(), decision.Key, coordinator.ReadOptions{}); len(got.Value) != len(decision.Value) {
			t.Errorf("a read returns %d bytes, %v", len(got.Value), err)
		}
		if _, held, err := co.Change(t.Context(), decision.Key, func(record.Record) *record.Record { return nil }); err != nil {
			t.Errorf("a ballot finds %d bytes, %v", len(held.Value), err)
		}
		if _, err := co.Put(t.Context(), record.Record{Key: "k", Value: decision.Value[:maxValue+1]}); err == nil {
			t.Error("another key takes a value above -max-value")
		}
	})
}

func TestTheCreateIndexMovesToNewNodesWithItsHistory(t *testing.T) {
	tier.CI(t)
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
