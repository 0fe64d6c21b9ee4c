//go:build integration && linux

package processes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// Every program obeys the owner of a folder, and a restore brings the owners back.
func TestOwnersOfFolders(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	m, place := newMigration(t, consultest.StartDurable(t)), t.TempDir()
	for _, key := range []string{"app/a", "back/a", "late/a", "web/a"} {
		putKey(t, m.keysAt(t, "g1"), key, "old")
	}
	m.run(t, "adopt -yes -hold 2m wbe/", 0, "neither store has a key")
	for _, folder := range []string{"app/", "back/"} {
		m.move(t, "adopt", folder, "g1")
		putKey(t, m.keysAt(t, "g1"), folder+"a", "saved")
	}
	const leftOut = "leaves out the keys that are in Consul"
	m.run(t, "backup "+place, 0, "2 keys", leftOut)
	m.run(t, "restore -check "+place, 0, "doesn't have the keys that were in Consul")
	for _, command := range []string{"export", "du", "log"} {
		m.run(t, command, 0, "app/", leftOut)
	}
	for _, command := range []string{"export", "du"} {
		m.run(t, command+" web/", 1, "doesn't see the keys that are in Consul: web/")
	}
	m.move(t, "release", "back/", "g1")
	putKey(t, m.keysAt(t, "g1"), "back/a", "newest")
	m.move(t, "adopt", "late/", "g1")

	m.Start(t, "g3", "RINGKV_FROM_CONSUL=")
	load.Eventually(t, patience, "a gateway without the flag serves an adopted key", func() error {
		_, _, err := m.keysAt(t, "g3").Get("app/a", nil)
		return err
	})
	m.awaitStatusText(t, "g1", "-"+port(t, m.Address(t, "g3"))+" has another ")
	for _, name := range []string{"g3", "n1"} {
		m.expect(t, m.Address(t, name), []question{{"", "GET /v1/kv/back/a", 501}, {"", "PUT /v1/kv/new/data", 501},
			{"", "PUT /kv/new/data", 501}, {"", "GET /kv/app/a", 200}}...)
	}

	m.Kill(t, "g3")
	m.Forget("g3")
	m.Kill(t, m.Nodes()...)
	offline := "export -data " + m.NodeData("n1") + "," + m.NodeData("n2") + "," + m.NodeData("n3")
	m.run(t, offline, 0, `"key":"app/a"`, leftOut)
	m.run(t, offline+" back/", 1, "doesn't see the keys that are in Consul")
	m.run(t, offline+" -incomplete back/", 1, "doesn't see the keys that are in Consul")
	m.loseAllNodes(t)
	m.expect(t, m.Address(t, "g1"), question{"", "GET /v1/kv/app/a", 500})
	m.expect(t, m.Address(t, "n1"), question{"", "PUT /v1/kv/web/a", 500})
	m.awaitStatusText(t, "g1", "run `ringkv restore PLACE`")
	m.run(t, "backup "+place, 1, "ringkv restore")
	m.run(t, "restore -gateway "+m.Address(t, "n1")+" "+place, 1, "1 keys stored", "ringkv doesn't own them: back/a",
		"open to clients")
	m.expect(t, m.Address(t, "n1"), question{"", "PUT /v1/kv/web/a", 501})
	m.awaitStatusText(t, "g1", "it is unknown whether some folders")
	m.run(t, "folders", 1, "unknown", "-no-copy")
	m.run(t, "release -yes -no-copy late/", 0, "late/ is in Consul")
	for key, want := range map[string]string{"app/a": "saved", "back/a": "newest", "late/a": "old", "web/a": "old"} {
		expectKey(t, m.keysAt(t, "g2"), key, want)
	}
}

// loseAllNodes replaces the cluster by an empty one, as the manual describes it.
func (c *Cluster) loseAllNodes(t *testing.T) {
	t.Helper()
	all := slices.Concat(c.Nodes(), c.Gateways())
	c.Kill(t, all...)
	for _, id := range c.Nodes() {
		c.Wipe(t, id)
	}
	if _, err := c.Consul.Client.KV().Delete("ringkv/ringkv-node/placement", nil); err != nil {
		t.Fatal(err)
	}
	for _, name := range all {
		c.Start(t, name)
	}
	c.WaitWhole(t)
}

// openCluster checks that a rebuilt cluster is closed, opens it, and waits until all programs know that.
func (c *Cluster) openCluster(t *testing.T, header string) {
	t.Helper()
	c.expect(t, c.Address(t, "g1"), question{header, "GET /kv/a", 503}, question{header, "POST /open", 200})
	for _, name := range slices.Concat(c.Nodes(), c.Gateways()) {
		load.Eventually(t, patience, name+" is open", func() error {
			if r := c.ask(t, c.Address(t, name), header, "GET /kv/.ringkv/backup"); r.Status >= 500 {
				return fmt.Errorf("the response is %v", r)
			}
			return nil
		})
	}
}

// With the package's policies, only nodes may write the copy of the table.
func TestALockInConsulOutlastsItsFlagAndAllNodes(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c, root := newGuarded(t, "loopback", Options{}), "X-Consul-Token: "+consultest.Root
	holder := "?acquire=" + newSession(t, c.Consul.Client, api.SessionBehaviorRelease)
	rival := "?acquire=" + newSession(t, c.Consul.Client, api.SessionBehaviorRelease)
	c.expect(t, c.Consul.Addr, question{root, "PUT /v1/kv/locks/a" + holder, 200})
	leavePinInConsul(t, c.Consul.Client)
	c.loseAllNodes(t)
	c.expect(t, c.Away(t, "g1"), question{tokenHeader(c.Consul.Grant(appRules)), "POST /open", 403})
	c.openCluster(t, root)
	c.expect(t, c.Address(t, "n1"), question{root, "PUT /v1/kv/locks/a" + rival, 501})
	c.expect(t, c.Address(t, "g1"), question{root, "DELETE /folders/consul-keys", 200})
	consultest.Await(t, "the copy of the table has the former pin", func() bool {
		pair, _, _ := c.Consul.Client.KV().Get("ringkv/ringkv-node/folders", nil)
		return pair != nil && strings.Contains(string(pair.Value), "former_consul_keys")
	})

	c.loseAllNodes(t)
	c.openCluster(t, root)
	for _, name := range []string{"g1", "n1"} {
		load.Eventually(t, patience, name+" finds the holder in Consul", func() error {
			r := c.ask(t, c.Address(t, name), root, "PUT /v1/kv/locks/a"+rival)
			if r.Status == 200 {
				t.Fatalf("%s answers a second session with %v", name, r)
			} else if !strings.Contains(r.Text, "another session holds this lock in Consul") {
				return fmt.Errorf("the response is %v", r)
			}
			return nil
		})
	}
	c.expect(t, c.Address(t, "g1"), question{root, "PUT /v1/kv/locks/b" + rival, 200})
}

// A move takes no rights away in silence, and a refused delete has changed neither store.
func TestRightsDuringAMigration(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	m := migration{token: consultest.Root,
		Cluster: newGuarded(t, "loopback", Options{GatewayEnv: []string{"RINGKV_FROM_CONSUL=app/c/"}})}
	putKey(t, m.Consul.Client.KV(), "app/c/k", "theirs")
	m.run(t, "put app/secret/k ours", 0)
	m.expect(t, m.Away(t, "g1"), question{tokenHeader(m.Consul.Grant(appRules)), "DELETE /v1/kv/app/?recurse", 403})
	expectKey(t, m.Consul.Client.KV(), "app/c/k", "theirs")
	m.Stop(t, "g1")
	m.Start(t, "g1", "RINGKV_TRUST=none") // the nodes keep theirs
	load.Eventually(t, patience, "g1 is back", func() error {
		if r := m.ask(t, m.Address(t, "g1"), "X-Consul-Token: "+m.token, "GET /folders"); r.Status != 200 {
			return fmt.Errorf("the response is %v", r)
		}
		return nil
	})
	m.expect(t, m.Address(t, "g1"), question{"", "GET /v1/kv/app/secret/k", 403})
	m.run(t, "adopt -yes -hold 2m app/c/", 0, "-trust loopback can read and write them without a token")
}

func TestMigrationWithOtherLimitsOfConsul(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	limits, probe := "kv_max_value_size = 2097152, http_max_conns_per_client = 200", consultest.Start(t)
	if consultest.AtLeast(t, probe.Client, 1, 15) { // rpc_rate, which earlier versions have, limits reads too
		limits += `, request_limits { mode = "enforcing", write_rate = 5, read_rate = 100000 }`
	}
	probe.Kill()
	m := migration{Cluster: NewCluster(t, Options{GatewayEnv: []string{"RINGKV_FROM_CONSUL=*", "RINGKV_MAX_VALUE=1MiB"},
		Consul: consultest.StartWith(t, "limits { "+limits+" }")})}
	kv, large := m.keysAt(t, "g1"), strings.Repeat("x", 700_000)
	m.move(t, "adopt", "app/", "g1")
	putKey(t, kv, "app/large", large)
	m.store(t, "g1", load.NumberedKeys("app/", 4000, "v")) // more transactions than Consul's burst of 50
	m.move(t, "release", "app/", "g1")
	expectKey(t, m.Consul.Client.KV(), "app/large", large)
	expectKey(t, m.Consul.Client.KV(), "app/3999", "v")

	ctx, cancel := context.WithCancel(t.Context())
	var waiting sync.WaitGroup
	defer waiting.Wait()
	defer cancel()
	for i := range 220 {
		waiting.Go(func() {
			options := &api.QueryOptions{WaitIndex: 1 << 30, WaitTime: time.Minute}
			_, _, _ = kv.Get(fmt.Sprint("app/", i), options.WithContext(ctx)) // it ends with ctx
		})
	}
	m.awaitStatusText(t, "g1", "http_max_conns_per_client")
	for i := range 20 {
		expectKey(t, kv, fmt.Sprint("app/", i), "v")
	}
}
