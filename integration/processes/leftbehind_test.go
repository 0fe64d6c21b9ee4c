//go:build integration && linux

package processes

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
)

// acquireAnew has a new session acquire a key, as soon as that is free.
func (m migration) acquireAnew(t *testing.T, kv *api.KV, key string) string {
	t.Helper()
	session, _, err := m.Consul.Client.Session().CreateNoChecks(&api.SessionEntry{LockDelay: time.Millisecond}, nil)
	if err != nil {
		t.Fatal(err)
	}
	load.Eventually(t, patience, "a session acquires "+key, func() error {
		if ok, _, err := kv.Acquire(&api.KVPair{Key: key, Session: session}, &api.WriteOptions{Token: m.token}); !ok {
			return fmt.Errorf("it is refused: %v", err)
		}
		return nil
	})
	return session
}

// splitLock ends the session that holds an adopted lock. One standby takes over through a gateway, and a forgotten one
// in Consul.
func (m migration) splitLock(t *testing.T, key, leader string) (next, forgotten string) {
	t.Helper()
	if _, err := m.Consul.Client.Session().Destroy(leader, nil); err != nil {
		t.Fatal(err)
	}
	return m.acquireAnew(t, m.keysAt(t, "g1"), key), m.acquireAnew(t, m.Consul.Client.KV(), key)
}

// awaitStatus returns what ringkv status prints at a gateway, once that has a text.
func (m migration) awaitStatus(t *testing.T, gateway string, status int, text string) (out string) {
	t.Helper()
	load.Eventually(t, patience, "the status has "+text, func() error {
		p := m.begin(t, "status -gateway "+m.Address(t, gateway))
		got := awaitExit(t, p)
		if out = p.Tail(64 << 10); got != status || !strings.Contains(out, text) {
			return fmt.Errorf("it ends with %d:\n%s", got, out)
		}
		return nil
	})
	t.Log(out)
	return out
}

// A client that still uses Consul is named before and after the adoption. The command that finishes the move spares
// ringkv's keys, its locks and the way back.
func (m migration) forgetAClient(t *testing.T) {
	const lock, direct, renewed = "vault/core/lock", "vault/direct", "vault/renewed"
	kv, inConsul := m.keysAt(t, "g2"), m.Consul.Client.KV()
	putKey(t, kv, "vault/secret", "1")
	leader := m.acquireAnew(t, kv, lock)
	first := m.acquireAnew(t, inConsul, direct)
	m.expect(t, m.Address(t, "g1"), question{"", "PUT /v1/session/renew/" + m.acquireAnew(t, inConsul, renewed), 200})

	m.run(t, "adopt -yes vault/", 1, "nothing was moved", "add -include-locked")
	adopt := m.begin(t, "adopt -yes -include-locked -hold 2m vault/")
	expectEnd(t, adopt, 0, "no gateway has seen", "  "+direct+"\n", "The move is finished when")
	said := adopt.Tail(64 << 10)
	if t.Log(said); strings.Contains(said, lock) || strings.Contains(said, renewed) {
		t.Error("adopt warns of a holder that uses a gateway")
	}

	// Consul's copy of this lock stays with its first holder, which is no split brain.
	if ok, _, err := kv.Release(&api.KVPair{Key: direct, Session: first}, nil); !ok {
		t.Fatal("release:", err)
	}
	m.acquireAnew(t, kv, direct)
	leader, forgotten := m.splitLock(t, lock, leader)
	out := m.awaitStatus(t, "g2", 1, "Split brain: one lock has")
	if want := fmt.Sprintf("(%q of session %s)", lock, forgotten); !strings.Contains(out, want) {
		t.Errorf("the status lacks %s", want)
	}
	if r := m.ask(t, m.Address(t, "g2"), "", "GET /metrics"); !strings.Contains(r.Text, "\nringkv_cluster_split_locks 1\n") {
		t.Error("the metrics don't count the lock")
	}

	finish := regexp.MustCompile(`ringkv (finish .*)`).FindStringSubmatch(said)[1] + " -yes"
	m.run(t, finish, 1, "  "+lock+"\n", "nothing was deleted")
	expectKey(t, inConsul, "vault/secret", "1")
	m.run(t, finish+" -include-written -include-locked", 0, "keys deleted in Consul")
	expectKey(t, inConsul, "vault/secret", "")
	expectHeld := func(kv *api.KV) {
		t.Helper()
		expectKey(t, kv, "vault/secret", "1")
		if p, _, err := kv.Get(lock, nil); p == nil || p.Session != leader {
			t.Errorf("the lock is %+v (%v), want the holder %s", p, err, leader)
		}
	}
	expectHeld(kv)
	m.awaitStatus(t, "g1", 0, "All keys have")
	m.move(t, "release", "vault/", "g1")
	expectHeld(inConsul)
}

// The gateway's own token may not read the lock, so only an operator's token shows its second holder.
func (m migration) reportSecondHolderWithACLs(t *testing.T) {
	const lock, blind = "vault/core/lock", "no alert would report"
	m.token = consultest.Root
	leader := m.acquireAnew(t, m.keysAt(t, "g1"), lock)
	m.move(t, "adopt", "vault/", "g1")
	m.splitLock(t, lock, leader)
	if out := m.awaitStatus(t, "g1", 1, lock); !strings.Contains(out, blind) {
		t.Error("the status doesn't say that the gateway's token lacks a right")
	}
	for _, m.token = range []string{"", m.Consul.Grant(appRules).SecretID} {
		if out := m.awaitStatus(t, "g1", 0, blind); strings.Contains(out, "vault") {
			t.Error("the status names a key that the token may not read")
		}
	}

	const operator = `key_prefix "ringkv/ringkv-node/" { policy = "write" } `
	const finish = "finish -yes -include-written -include-locked vault/"
	for rules, refusal := range map[string]string{
		`key_prefix "vault/" { policy = "write" }`:                                                   "this is for operators",
		operator + `key_prefix "vault/" { policy = "read" }`:                                         "Consul refuses the token",
		operator + `key_prefix "vault/" { policy = "write" } key "` + lock + `" { policy = "deny" }`: "can't read all keys",
	} {
		m.token = m.Consul.Grant(rules).SecretID
		m.run(t, finish, 1, refusal)
	}
	m.token = m.Consul.Grant(operator + `key_prefix "vault/" { policy = "write" }`).SecretID
	m.run(t, "finish -dry-run -include-written vault/", 1, "standbys with a gateway's address:\nringkv:   "+lock)
	m.run(t, finish, 0, "1 key deleted in Consul")
}
