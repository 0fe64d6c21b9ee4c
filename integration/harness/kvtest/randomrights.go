package kvtest

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
)

// This file compares what random tokens may do in Consul and in ringkv. Their rules and keys have few and short names, so
// that most rules overlap.

// RunRandomRights creates some random tokens in a Consul of the datacenter dc1, which has ACLs. With each, it sends every
// kind of request to that Consul and to a ringkv that asks it.
func RunRandomRights(t *testing.T, consul *consultest.Agent, ringkv string, random *rand.Rand, tokens int) {
	g := rightsGenerator{t: t, acl: consul.NewClient(consultest.Root).ACL(), random: random}
	g.names = []string{"", "a", "a/", "a/a", "a/a/", "a/a/a", "a/ab", "a/b", "a/b/", "a/b/a", "ab", "b", "b/", "b/a", "b/b/a"}
	for i := range tokens {
		g.description.Reset()
		secret := g.token()
		table := fmt.Sprintf("== token %d\n%s", i, g.requests(secret))
		run(t, table, store{addr: consul.Addr, token: consultest.Root, skipsSubfolders: true},
			store{addr: ringkv, token: consultest.Root, skipsSubfolders: true})
		if t.Failed() {
			t.Fatalf("token %d has these policies:\n%s", i, &g.description)
		}
	}
}

type rightsGenerator struct {
	t      *testing.T
	acl    *api.ACL
	random *rand.Rand
	names  []string // of rules, prefixes and keys

	created     int             // policies and roles
	description strings.Builder // of the current token
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func (g *rightsGenerator) check(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatalf("%v, with\n%s", err, &g.description)
	}
}

func (g *rightsGenerator) newName() string {
	g.created++
	return fmt.Sprint("random-", g.created)
}

// token returns the secret of a new token with policies, roles and identities. Some of its policies have been deleted.
func (g *rightsGenerator) token() string {
	token := &api.ACLToken{Policies: g.policies()}
	for range g.random.IntN(3) {
		fmt.Fprintln(&g.description, "# of a role:")
		role, _, err := g.acl.RoleCreate(&api.ACLRole{Name: g.newName(), Policies: g.policies()}, nil)
		g.check(err)
		token.Roles = append(token.Roles, &api.ACLTokenRoleLink{ID: role.ID})
	}
	if g.random.IntN(3) == 0 {
		token.ServiceIdentities = []*api.ACLServiceIdentity{{ServiceName: "web", Datacenters: []string{"dc1"}}}
		token.NodeIdentities = []*api.ACLNodeIdentity{{NodeName: "a", Datacenter: "dc2"}}
	}
	token, _, err := g.acl.TokenCreate(token, nil)
	g.check(err)
	if len(token.Policies) > 1 && g.random.IntN(3) == 0 {
		fmt.Fprintln(&g.description, "# the first policy is deleted")
		_, err := g.acl.PolicyDelete(token.Policies[0].ID, nil)
		g.check(err)
	}
	return token.SecretID
}

func (g *rightsGenerator) policies() (links []*api.ACLLink) {
	for range 1 + g.random.IntN(2) {
		datacenters := pick(g.random, nil, nil, nil, []string{"dc1"}, []string{"dc2"}, []string{"dc2", "dc1"})
		text := g.rules()
		fmt.Fprintf(&g.description, "# a policy for the datacenters %v:\n%s\n", datacenters, text)
		policy, _, err := g.acl.PolicyCreate(&api.ACLPolicy{Name: g.newName(), Rules: text, Datacenters: datacenters}, nil)
		g.check(err)
		links = append(links, &api.ACLLink{ID: policy.ID})
	}
	return links
}

// rules returns the text of a policy, in HCL or in JSON.
func (g *rightsGenerator) rules() string {
	inHCL := `service_prefix "a" { policy = "write" }` + "\n" + `# key_prefix "" { policy = "write" }` + "\n"
	inJSON := map[string]map[string]map[string]string{"node_prefix": {"": {"policy": "write"}}}
	for range g.random.IntN(5) {
		kind := pick(g.random, "key", "key_prefix", "key_prefix")
		name := g.names[g.random.IntN(1+g.random.IntN(len(g.names)))] // mostly a short one
		policy := pick(g.random, "read", "list", "write", "write", "deny")
		inHCL += fmt.Sprintf(pick(g.random, "%s %q { policy = %q }\n", "%s %q {\r\n\tpolicy = %q // why\r\n}\r\n"), kind, name, policy)
		if inJSON[kind] == nil {
			inJSON[kind] = map[string]map[string]string{}
		}
		inJSON[kind][name] = map[string]string{"policy": policy}
	}
	text, err := json.Marshal(inJSON)
	g.check(err)
	return pick(g.random, inHCL, inHCL, string(text))
}

// requests returns rows in the form of requests.txt. The first stores most keys, and the last shows what is left of them.
func (g *rightsGenerator) requests(token string) string {
	var table strings.Builder
	add := func(token, format string, args ...any) {
		fmt.Fprintf(&table, format+" | X-Consul-Token: "+token+"\n", args...)
	}
	operation := func(verb, key string) string { return fmt.Sprintf(`{"KV":{"Verb":%q,"Key":%q}}`, verb, key) }
	keys := g.names[1:]
	var sets []string
	for _, key := range keys {
		if g.random.IntN(4) > 0 {
			sets = append(sets, operation("set", key))
		}
	}
	store := func() {
		add(consultest.Root, "PUT /v1/txn < [%s]", strings.Join(append(sets, operation("set", "z")), ","))
	}
	store()
	for _, key := range keys {
		add(token, pick(g.random, "GET %s", "GET %s?raw", "GET %s?stale"), key)
	}
	for _, prefix := range g.names[:9] {
		add(token, pick(g.random, "GET %s?keys", "GET %s?recurse", "GET %s?keys&separator=/"), prefix)
	}
	add(token, "PUT /v1/txn < [%s]", operation("get-tree", pick(g.random, g.names[1:5]...)))
	add(token, "PUT /v1/txn < [%s]", operation("get", "z"))
	for _, verb := range []string{"get-or-empty", "check-index", "check-not-exists", "set", "cas", "delete", "delete-cas"} {
		add(token, "PUT /v1/txn < [%s]", operation(verb, pick(g.random, keys...)))
	}
	for _, key := range keys {
		add(token, pick(g.random, "PUT %s < 1", "PUT %s?cas=0 < 1", "DELETE %s", "DELETE %s?cas=1"), key)
	}
	add(consultest.Root, "GET ?keys")
	for _, prefix := range slices.Backward(g.names) { // the keys below a prefix may be gone by then, so that only its rules count
		if prefix != "" && g.random.IntN(3) == 0 {
			add(token, "PUT /v1/txn < [%s]", operation("delete-tree", prefix))
		} else {
			add(token, "DELETE %s?recurse", prefix)
		}
		if g.random.IntN(5) == 0 {
			add(consultest.Root, "DELETE %s?recurse", pick(g.random, g.names...))
		}
	}
	add(consultest.Root, "GET ?keys")
	return table.String()
}
