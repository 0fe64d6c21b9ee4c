//go:build integration && linux

package processes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
)

// Names that mean something else in a path move in both directions, also in a folder that is read in pieces.
func TestOddNamesMove(t *testing.T) {
	t.Parallel()
	m := newMigration(t, consultest.StartDurable(t))
	want := []string{"app/plain", "app/./a", "app/100%", "app/a?b#c", "app/a b"}
	for i := range 1100 {
		want = append(want, fmt.Sprintf("app//k%04d", i))
	}
	slices.Sort(want)
	for some := range slices.Chunk(want, 64) {
		var ops api.KVTxnOps
		for _, key := range some {
			ops = append(ops, &api.KVTxnOp{Verb: api.KVSet, Key: key, Value: []byte(key)})
		}
		if ok, _, _, err := m.Consul.Client.KV().Txn(ops, nil); !ok {
			t.Fatal(err)
		}
	}
	expect := func(when string, keys *api.KV, want []string) {
		t.Helper()
		if got, _, err := keys.Keys("app/", "", nil); err != nil || !slices.Equal(got, want) {
			t.Fatalf("%s has %d keys, want %d: %v", when, len(got), len(want), err)
		}
	}
	m.move(t, "adopt", "app/", "g1")
	expect("after adopt, ringkv", apiAt(t, m.Address(t, "g1")).KV(), want)
	m.run(t, "finish -yes app/", 0)
	expect("after finish, Consul", m.Consul.Client.KV(), nil)
	m.move(t, "release", "app/", "g1")
	expect("after release, Consul", m.Consul.Client.KV(), want)
}

// Consul has ACLs, and refuses some names in transactions, as it does after 1.22.3.
func TestNamesThatANewerConsulRefuses(t *testing.T) {
	t.Parallel()
	c := newGuarded(t, "auto", Options{NewerConsul: true, GatewayEnv: []string{"RINGKV_FROM_CONSUL=app/,locks/"}})
	operator := migration{Cluster: c, token: consultest.Root}
	as := func(rules string) migration { return migration{Cluster: c, token: c.Consul.Grant(rules).SecretID} }
	keysFor := func(m migration) *api.KV {
		client := apiAt(t, c.Address(t, "g1"))
		client.AddHeader("X-Consul-Token", m.token)
		return client.KV()
	}
	inConsul := func(verb api.KVOp, key, session string) {
		t.Helper()
		if ok, _, _, err := c.Consul.Client.KV().Txn(api.KVTxnOps{{Verb: verb, Key: key, Session: session}}, nil); !ok {
			t.Fatalf("%s %s in Consul: %v", verb, key, err)
		}
	}
	newSession := func() string {
		id, _, err := c.Consul.Client.Session().CreateNoChecks(&api.SessionEntry{LockDelay: time.Minute}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}

	inConsul(api.KVSet, "app/a", "")
	operator.move(t, "adopt", "app/", "g1")
	const deny = ` key "app/My%20Secret" { policy = "deny" }`
	reader, writer := as(`key_prefix "app/" { policy = "read" }`+deny), as(`key_prefix "app/" { policy = "write" }`+deny)
	putKey(t, keysFor(operator), "app/My%20Secret", "secret")
	putKey(t, keysFor(writer), "app/My%20Report", "report")
	putKey(t, keysFor(writer), "app/name ", "name")

	want := []string{"app/My%20Report", "app/a", "app/name "}
	if got, _, err := keysFor(reader).Keys("app/", "", nil); !slices.Equal(got, want) {
		t.Errorf("a reader lists %q, %v, want %q", got, err, want)
	}
	if got, _, err := keysFor(as(`key_prefix "other/" { policy = "read" }`)).Keys("", "", nil); len(got) > 0 || err != nil {
		t.Errorf("another team lists %q, %v, want nothing", got, err)
	}
	expectKey(t, keysFor(reader), "app/a ", "")
	reader.run(t, "get app/My%20Report", 0, "report")
	reader.run(t, "get app/My%20Secret", 1, "lacks key:read")
	reader.run(t, "rm app/My%20Report", 1, "lacks key:write")
	as(string(read(t, "../../deploy/package/policies/ringkv-backup.hcl"))).run(t, "backup "+t.TempDir(), 0)
	operator.run(t, "release -yes app/", 1, "Consul refuses the name", "app/My%20Report", "app/My%20Secret", "app/name ")
	writer.run(t, "rm app/My%20Report", 0)
	if _, err := keysFor(writer).Delete("app/name ", nil); err != nil {
		t.Fatal(err)
	}
	operator.run(t, "mv -yes app/My%20Secret app/secret", 0)
	operator.move(t, "release", "app/", "g1")
	expectKey(t, c.Consul.Client.KV(), "app/secret", "secret")

	if consultest.AtLeast(t, c.Consul.Client, 1, 22, 4) {
		return // the rest needs such names in Consul
	}
	ended, holder := newSession(), newSession()
	inConsul(api.KVLock, "locks/a/My%20Lock", holder)
	inConsul(api.KVUnlock, "locks/a/My%20Lock", holder)
	inConsul(api.KVLock, "locks/b", ended)
	if _, err := c.Consul.Client.Session().Destroy(ended, nil); err != nil {
		t.Fatal(err)
	}
	operator.run(t, "adopt -yes locks/", 1, "locks/b", "lock delay")
	operator.move(t, "adopt", "locks/a/", "g1")
	if ok, _, err := keysFor(operator).Acquire(&api.KVPair{Key: "locks/a/My%20Lock", Session: holder}, nil); !ok {
		t.Fatalf("acquire the adopted lock: %v", err)
	}
	inConsul(api.KVLock, "locks/a/My%20Lock", newSession())
	consultest.Await(t, "the status finds the second holder", func() bool {
		r := c.ask(t, c.Address(t, "g1"), "X-Consul-Token: "+consultest.Root, "GET /cluster")
		return strings.Contains(r.Text, "Split brain")
	})
}
