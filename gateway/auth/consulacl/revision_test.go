package consulacl

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
)

// A fleet has enough clients for checks of the revision. The first has the token "app".
type fleet []Client

func startFleet(t *testing.T, f *fake, size int) fleet {
	for i := range size - 1 {
		f.tokens[fmt.Sprint(i)] = map[string]Permission{"doc/": Read}
	}
	f.took = 0
	ac := start(t, f, "none")
	clients := fleet{with(t, ac, "app")}
	for i := range size - 1 {
		clients = append(clients, with(t, ac, fmt.Sprint(i)))
	}
	return clients
}

// read makes each client read once a second.
func (clients fleet) read(t *testing.T, d time.Duration) {
	for range d / time.Second {
		for _, c := range clients {
			if err := c.May(t.Context(), Read, "doc/a"); err != nil {
				t.Fatalf("%s: %v", c.token, err)
			}
		}
		time.Sleep(time.Second)
	}
}

// readsDuring returns how often policies and the revision are read while do runs.
func (f *fake) readsDuring(do func()) (policies, revisions int) {
	f.change(func() { f.policyReads, f.revisionReads = 0, 0 })
	do()
	f.change(func() { policies, revisions = f.policyReads, f.revisionReads })
	return policies, revisions
}

func TestNoTokenCostsACallWhileNoACLChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 200
		f := newRulesFake()
		clients := startFleet(t, f, size)
		clients.read(t, time.Minute)
		policies, revisions := f.readsDuring(func() {
			clients.read(t, 2*time.Minute)
			time.Sleep(2 * time.Minute)
			clients.read(t, 20*time.Second)
		})
		if policies != 0 || revisions > 35 {
			t.Errorf("260 s have cost %d reads of policies, and %d of the revision", policies, revisions)
		}

		f.change(func() { f.tokens["new"] = nil })
		total := 0
		for range decisionTTL / time.Second {
			policies, _ := f.readsDuring(func() { clients.read(t, time.Second) })
			if policies > size/2 {
				t.Errorf("after a change, %d of %d tokens are renewed in one second", policies, size)
			}
			total += policies
		}
		if total != size {
			t.Errorf("a change has cost %d renewals of %d tokens", total, size)
		}

		if policies, _ := f.readsDuring(func() { time.Sleep(maxRevisionAge + maxStaleAge) }); policies != size {
			t.Errorf("after %v without a change, %d of %d tokens are fetched again", maxRevisionAge, policies, size)
		}
	})
}

func TestRevocationsReachAFleetWithinTheTTL(t *testing.T) {
	for consul, prepare := range map[string]func(*fake){
		"as it is":          func(*fake) {},
		"without revisions": func(f *fake) { f.noRevision = errors.New("502 from a proxy") },
	} {
		for name, revoke := range revocations {
			// The first revocation precedes the first check of the revision.
			for _, after := range []time.Duration{time.Second, 41 * time.Second, 47 * time.Second} {
				synctest.Test(t, func(t *testing.T) {
					f := newRulesFake()
					prepare(f)
					clients := startFleet(t, f, minTokensForRevisions+1)
					clients.read(t, after)
					f.change(func() { revoke(f) })
					clients[1:].read(t, decisionTTL)
					if got := decisions(clients[0], "app/a"); got != "" {
						t.Errorf("Consul %s, %s after %v: the token may %s", consul, name, after, got)
					}
				})
			}
		}
	}
}

func TestARevisionCountsOnlyWhereItCoversTheTokens(t *testing.T) {
	for name, prepare := range map[string]func(*fake){
		"a secondary datacenter":  func(f *fake) { f.isSecondary = true },
		"an index for each token": func(f *fake) { f.hasIndexPerToken = true },
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newRulesFake()
			prepare(f)
			clients := startFleet(t, f, minTokensForRevisions)
			clients.read(t, time.Minute)
			if policies, _ := f.readsDuring(func() { clients.read(t, decisionTTL) }); policies < len(clients) {
				t.Errorf("%s: only %d of %d tokens are fetched again", name, policies, len(clients))
			}
		})
	}
}

func TestAFleetKeepsItsRightsInAnOutage(t *testing.T) {
	inOutages(t, func(t *testing.T, f *fake, begin func()) {
		f.noRules = nil
		clients := startFleet(t, f, minTokensForRevisions)
		clients.read(t, time.Second)
		time.Sleep(5 * time.Minute)
		begin()
		time.Sleep(5 * time.Minute)
		clients.read(t, time.Second)
	})
}

func TestEachChangeOfARealConsulsACLsChangesTheRevision(t *testing.T) {
	agent := consultest.StartACL(t)
	packaged, err := os.ReadFile("../../../deploy/package/policies/ringkv-gateway.hcl")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("CONSUL_HTTP_TOKEN", agent.Grant(string(packaged)).SecretID)
	consul, acl := connect(t, agent), agent.Client.ACL()
	read := func() Revision {
		r, err := consul.ReadRevision(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	last := read()
	expectChange := func(what string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		current := read()
		if current == last {
			t.Errorf("%s: the revision is still %+v", what, last)
		}
		last = current
	}

	policy, _, err := acl.PolicyCreate(&api.ACLPolicy{Name: "p", Rules: `key "a" { policy = "read" }`}, nil)
	expectChange("a new policy", err)
	role, _, err := acl.RoleCreate(&api.ACLRole{Name: "r", Policies: []*api.ACLLink{{ID: policy.ID}}}, nil)
	expectChange("a new role", err)
	token, _, err := acl.TokenCreate(&api.ACLToken{Roles: []*api.ACLLink{{ID: role.ID}}}, nil)
	expectChange("a new token", err)

	agent.Grant("")
	last = read()
	if _, err := agent.Client.KV().Put(&api.KVPair{Key: "a"}, nil); err != nil {
		t.Fatal(err)
	}
	found, err := consul.ReadPolicies(t.Context(), token.AccessorID)
	if current := read(); err != nil || current != last || found.TokensIndex != last.Tokens {
		t.Errorf("without a change, %+v has become %+v, and a token has the index %d (%v)", last, current, found.TokensIndex, err)
	}

	policy.Rules = `key "a" { policy = "deny" }`
	_, _, err = acl.PolicyUpdate(policy, nil)
	expectChange("a changed policy", err)
	role.Policies = nil
	_, _, err = acl.RoleUpdate(role, nil)
	expectChange("a changed role", err)
	token.Roles = nil
	_, _, err = acl.TokenUpdate(token, nil)
	expectChange("a changed token", err)
	_, err = acl.PolicyDelete(policy.ID, nil)
	expectChange("a deleted policy", err)
	_, err = acl.RoleDelete(role.ID, nil)
	expectChange("a deleted role", err)
	_, err = acl.TokenDelete(token.AccessorID, nil)
	expectChange("a deleted token", err)
}
