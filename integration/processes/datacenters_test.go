//go:build integration && linux

package processes

import (
	"bytes"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/tier"
)

// Consul's clients follow the redirect from dc2 to dc1 with their body, and with a token that only dc1 knows.
func TestOtherDatacenter(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	far := newGuarded(t, "loopback", Options{Nodes: 1, Replicas: 1})
	token := far.Consul.Grant(appRules).SecretID
	near := NewCluster(t, Options{Nodes: 1, Replicas: 1,
		Consul:     consultest.StartWith(t, `datacenter = "dc2" acl { enabled = true, default_policy = "allow" }`),
		GatewayEnv: []string{"RINGKV_DATACENTERS=dc1=http://" + far.Away(t, "g1"), "RINGKV_FROM_CONSUL=app/"},
	}).Address(t, "g1")

	expect := func(want, address, token, verb string, args ...string) {
		t.Helper()
		out, err := exec.CommandContext(t.Context(), consulProgram(t), append([]string{"kv", verb,
			"-datacenter=dc1", "-http-addr=http://" + address, "-token=" + token}, args...)...).CombinedOutput()
		if !strings.Contains(string(out), want) {
			t.Errorf("consul kv %s %q: %v: %s, want %q", verb, args, err, out, want)
		}
	}
	const key = "app/a b?é+#"
	expect("Success!", near, token, "put", key, "hello")
	expect("403", near, "", "put", key, "anonymous")
	far.holds(t, key, "hello")
	expect("hello", near, token, "get", key)
	then := time.Now().UTC().Format(time.RFC3339Nano)
	expect("Success!", near, token, "delete", key)
	expect("hello", near+"/at/"+then, token, "get", key)

	client, err := api.NewClient(&api.Config{Address: near, Datacenter: "dc1", Token: token})
	if err != nil {
		t.Fatal(err)
	}
	large := bytes.Repeat([]byte{0xff}, 8<<20) // the redirect arrives while the client still sends
	if _, err := client.KV().Put(&api.KVPair{Key: "app/large", Value: large}, nil); err != nil {
		t.Fatal(err)
	}
	if got, _, err := client.KV().Get("app/large", nil); got == nil || !bytes.Equal(got.Value, large) {
		t.Errorf("a large value doesn't come back: %v", err)
	}
	set := &api.KVTxnOp{Verb: api.KVSet, Key: key, Value: []byte("by txn")}
	if ok, _, _, err := client.Txn().Txn(api.TxnOps{{KV: set}}, nil); !ok {
		t.Errorf("the transaction failed: %v", err)
	}
	far.holds(t, key, "by txn")
}

// The flags of dc1 leave all keys to Consul, which passes requests on to dc2. The cluster there has taken some over.
func TestOwnersInAnotherDatacenter(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	ports, err := subprocess.FreePorts(2)
	if err != nil {
		t.Fatal(err)
	}
	start := func(name string, port int, flags ...string) migration {
		consul := consultest.StartWith(t, fmt.Sprintf(`datacenter = %q ports { serf_wan = %d }`, name, port))
		return migration{Cluster: NewCluster(t, Options{Nodes: 1, Replicas: 1, Consul: consul, GatewayEnv: flags})}
	}
	far := start("dc2", ports[1], "RINGKV_FROM_CONSUL=app/,both/")
	near := start("dc1", ports[0], "RINGKV_FROM_CONSUL=app/,both/")
	if err := near.Consul.Client.Agent().Join(subprocess.Loopback(ports[1]), true); err != nil {
		t.Fatal(err)
	}
	addr := near.Address(t, "g1")
	consultest.Await(t, "dc1 reaches dc2", func() bool { return near.ask(t, addr, "", "PUT /v1/kv/both/a?dc=dc2").Status == 200 })
	near.expect(t, addr, []question{{"", "PUT /v1/kv/app/a?dc=dc2", 200}, {"", "GET /v1/kv/both/a?dc=dc3", 500}}...)
	status := &api.KVPair{Key: "service/consul-replicate/statuses/1", Value: []byte(`{"Source":"app","Destination":"app"}`)}
	if _, err := near.Consul.Client.KV().Put(status, nil); err != nil {
		t.Fatal(err)
	}
	consultest.Await(t, "the plan in dc2 names consul-replicate in dc1", func() bool {
		plan := far.ask(t, far.Address(t, "g1"), "", "POST /folders?folder=app/&to=ringkv&plan")
		return strings.Contains(strings.Join(strings.Fields(plan.Text), ""), `"consul_replicate":["dc1"]`)
	})
	far.move(t, "adopt", "app/", "g1")
	consultest.Await(t, "dc1 refuses the old copy", func() bool {
		r := near.ask(t, addr, "", "GET /v1/kv/app/a?dc=dc2")
		if r.Status == 200 {
			t.Fatalf("the old copy is served: %v", r)
		}
		return r.Status == 501
	})
}
