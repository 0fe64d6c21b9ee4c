package kvtest

import (
	_ "embed"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
)

var (
	//go:embed locks.txt
	locks string
	//go:embed lockrights.txt
	lockRights string
)

// RunLocks sends the requests of locks.txt to a Consul and to ringkv. ringkv's sessions are created at
// sessions, which is a gateway or the cluster's own Consul.
func RunLocks(t *testing.T, consul, ringkv, sessions string) {
	run(t, locks, store{addr: consul, sessions: consul}, store{addr: ringkv, sessions: sessions})
}

// RunLockRights sends the requests of lockrights.txt to a Consul that has ACLs, and to a ringkv that
// asks it. It deletes only the keys below app/, so this may be the Consul that has the placement.
func RunLockRights(t *testing.T, consul *consultest.Agent, ringkv string) {
	runRights(t, lockRights, consul, ringkv, "app/")
}

// changeSession carries out a row with BEGIN or END.
func (c *client) changeSession(r row) {
	c.t.Helper()
	c.answers = append(c.answers, answer{row: r})
	name, sessions := strings.TrimPrefix(r.target, "/v1/kv/"), c.api(c.sessions).Session()
	if r.method == "BEGIN" {
		var id struct{ ID string }
		if _, err := c.api(c.sessions).Raw().Write("/v1/session/create", json.RawMessage(r.body), &id,
			nil); err != nil {
			c.t.Fatalf("%s: %v", r.line, err)
		}
		c.ids[name] = id.ID
		return
	}
	if _, err := sessions.Destroy(c.ids[name], nil); err != nil {
		c.t.Fatalf("%s: %v", r.line, err)
	}
	if c.sessions == c.addr {
		return
	}
	// In ringkv, the keys of a session that ends at a Consul agent are freed a moment later.
	kv := c.api(c.addr).KV()
	consultest.Await(c.t, "no key is held by "+name, func() bool {
		pairs, _, err := kv.List(c.prefix, nil)
		return err == nil &&
			!slices.ContainsFunc(pairs, func(p *api.KVPair) bool { return p.Session == c.ids[name] })
	})
}

func (c *client) api(addr string) *api.Client {
	client, err := api.NewClient(&api.Config{Address: addr, Token: c.token, Transport: transport})
	if err != nil {
		c.t.Fatal(err)
	}
	return client
}

// withIDs replaces @s by the ID of session s.
func (c *client) withIDs(text string) string {
	for name, id := range c.ids {
		text = strings.ReplaceAll(text, "@"+name, id)
	}
	return text
}

// withNames is the reverse of withIDs.
func (c *client) withNames(text string) string {
	for name, id := range c.ids {
		text = strings.ReplaceAll(text, id, "@"+name)
	}
	return text
}
