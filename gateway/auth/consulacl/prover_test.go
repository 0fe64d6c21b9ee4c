package consulacl

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/deploy/subprocess"
	"ringkv/hashring/base/keyname"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/fakeconsul"
	"ringkv/integration/harness/tier"
)

func TestOnlyAnAnswerToTheQuestionProves(t *testing.T) {
	const allowed = `{"Resource":"key","Segment":"a/","Access":"write-prefix","Allow":true}`
	for _, tt := range []struct {
		status int
		body   string
		want   []string
		fails  bool
	}{
		{200, "[" + allowed + "]", []string{"a/"}, false},
		{200, `[{"Resource":"key","Segment":"a/","Access":"write-prefix","Allow":false}]`, nil, false},
		{403, "ACL not found", nil, false},
		{200, `[{"Resource":"key","Segment":"a/","Access":"write","Allow":true}]`, nil, true},
		{200, `[{"Allow":true}]`, nil, true},
		{200, "[" + allowed + "," + allowed + "]", nil, true},
		{200, "[]", nil, true},
		{200, "<html>", nil, true},
		{403, "a proxy forbids this route", nil, true},
		{500, "[" + allowed + "]", nil, true},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, tt.body, tt.status)
		}))
		p := agentProver{agent: connect(t, &consultest.Agent{Addr: server.URL}).(agent)}
		got, err := p.writablePrefixes(t.Context(), "token", []string{"a/"})
		if !slices.Equal(got, tt.want) || (err != nil) != tt.fails {
			t.Errorf("after %d %s, writablePrefixes = %q, %v, want %q", tt.status, tt.body, got, err, tt.want)
		}
		server.Close()
	}
}

func TestPrefixesAreAskedOverAUnixSocket(t *testing.T) {
	t.Chdir(t.TempDir()) // the path of a socket must be short
	listener, err := net.Listen("unix", "./agent")
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `[{"Resource":"key","Access":"write-prefix","Allow":true}]`)
	}))
	_ = server.Listener.Close()
	server.Listener = listener
	server.Start()
	defer server.Close()
	p := agentProver{agent: connect(t, &consultest.Agent{Addr: "unix://./agent"}).(agent)}
	if got, err := p.writablePrefixes(t.Context(), "token", []string{""}); len(got) != 1 {
		t.Errorf("writablePrefixes = %q, %v, want the empty prefix", got, err)
	}
}

func TestProofsBesideARealConsul(t *testing.T) {
	server := consultest.StartACL(t)
	t.Run("at the server", func(t *testing.T) {
		compareRandomPolicies(t, server, server.Addr, policyTest{policies: 10, proves: true})
	})
	t.Run("at an agent with default settings", func(t *testing.T) {
		addr := startAgent(t, server, `default_policy = "deny"`)
		compareRandomPolicies(t, server, addr, policyTest{policies: 10, proves: true, newTokens: true})
	})
	t.Run("without agent:read", func(t *testing.T) {
		ac := startControl(t, server.Addr, server.Grant(`node_prefix "" { policy = "read" }`).SecretID)
		if v, err := ac.judgeAgent(t.Context()); err != nil || !strings.Contains(v.obstacle, "agent_prefix") {
			t.Errorf("judgeAgent = %+v, %v, want the missing rule", v, err)
		}
	})
}

func TestProofsThroughMisconfiguredAgents(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	server := consultest.StartACL(t)
	for name, acl := range map[string]string{
		"default allow": `default_policy = "allow"`,
		"long cache":    `default_policy = "deny", token_ttl = "1h", policy_ttl = "1h"`,
	} {
		t.Run(name, func(t *testing.T) {
			compareRandomPolicies(t, server, startAgent(t, server, acl), policyTest{policies: 5})
		})
	}
}

// An agent that once got no answer for a policy never asks for it again. Here the cause is that the policy was
// for another datacenter, and a failed RPC has the same effect.
func TestProofsThroughAnAgentThatHasLostAPolicy(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	server := consultest.StartACL(t)
	addr := startAgent(t, server, `default_policy = "deny", token_ttl = "0s", policy_ttl = "0s"`)
	acl, token := server.Client.ACL(), server.Grant(`key_prefix "" { policy = "write" }`)
	denial, _, err := acl.PolicyCreate(&api.ACLPolicy{Name: "denial", Rules: `key "secret" { policy = "deny" }`,
		Datacenters: []string{"other"}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	token.Policies = append(token.Policies, &api.ACLTokenPolicyLink{ID: denial.ID})
	if _, _, err := acl.TokenUpdate(token, nil); err != nil {
		t.Fatal(err)
	}
	ac := startControl(t, addr, consultest.Root)
	agentAllowsAll(t, ac, token.SecretID)
	denial.Datacenters = nil
	if _, _, err := acl.PolicyUpdate(denial, nil); err != nil {
		t.Fatal(err)
	}
	if !agentAllowsAll(t, ac, token.SecretID) {
		t.Fatal("the agent has fetched the policy again, so seesAllPolicies may no longer be needed")
	}
	c := with(t, ac, token.SecretID)
	for i := range 50 {
		if err := decided(t, func() error { return c.May(t.Context(), Write, fmt.Sprint(i)) }); err != nil {
			t.Fatal(err)
		}
	}
	if decided(t, func() error { return c.May(t.Context(), Read, "secret") }) == nil {
		t.Error("the token reads a key that the server denies")
	}
}

// startAgent starts a client agent with these ACL settings, and returns its address. Requests without a token may
// do everything there.
func startAgent(t *testing.T, server *consultest.Agent, acl string) string {
	t.Helper()
	members, err := server.Client.Agent().Members(false)
	if err != nil {
		t.Fatal(err)
	}
	ports, err := subprocess.FreePorts(3)
	if err != nil {
		t.Fatal(err)
	}
	join := members[slices.IndexFunc(members, func(m *api.AgentMember) bool { return m.IsConsulServer() })]
	client := subprocess.Consul{Name: fmt.Sprint("client-", ports[0]), Dir: t.TempDir(), Ports: [3]int(ports),
		Args: []string{"-server=false", "-bootstrap-expect=0", fmt.Sprintf("-retry-join=%s:%d", join.Addr, join.Port),
			"-retry-interval=1s", fmt.Sprintf(`-hcl=acl { enabled = true, %s, tokens { default = %q } }`,
				acl, consultest.Root)}}
	command, err := client.Command()
	if err != nil {
		t.Fatal(err)
	}
	running, err := subprocess.Start(command)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = running.Kill() })
	consultest.Await(t, "the agent knows the server", func() bool {
		return subprocess.Ask(t.Context(), "GET", "http://"+client.Addr()+"/v1/status/leader", "", nil) == nil
	})
	return client.Addr()
}

// onlyReads returns the address of a proxy to an agent, which fails the test on any request that could write. It
// validates names as the latest Consul does.
func onlyReads(t *testing.T, addr string) string {
	proxy, transport := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr}), &http.Transport{}
	proxy.Transport, proxy.ErrorLog = transport, log.New(io.Discard, "", 0)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil { // the caller has timed out
			return
		}
		reads := r.Method == "GET" || r.Method == "POST" && r.URL.Path == "/v1/internal/acl/authorize"
		if r.Method == "PUT" && r.URL.Path == "/v1/txn" {
			var ops api.TxnOps
			reads = json.Unmarshal(body, &ops) == nil && !slices.ContainsFunc(ops, func(op *api.TxnOp) bool {
				return op.KV == nil || op.KV.Verb != api.KVCheckIndex && op.KV.Verb != api.KVCheckNotExists
			})
		}
		if !reads {
			t.Errorf("a check of a token sends %s %s %.500s", r.Method, r.URL.Path, body)
			w.WriteHeader(http.StatusMethodNotAllowed)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		fakeconsul.ValidatingTxns(proxy).ServeHTTP(w, r)
	}))
	t.Cleanup(func() { server.Close(); transport.CloseIdleConnections() })
	return server.Listener.Addr().String()
}

// startControl returns a Control that has a token of its own, and may send an agent nothing but reads.
func startControl(t *testing.T, addr, ownToken string) *Control {
	t.Helper()
	config := api.DefaultConfig()
	config.Address, config.Token = onlyReads(t, addr), ownToken
	own, err := api.NewClient(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(config.Transport.CloseIdleConnections)
	o := Options{Consul: connect(t, &consultest.Agent{Addr: config.Address}), Agent: own,
		Placement: "ringkv/placement", Log: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry()}
	if err := o.Trust.Set("none"); err != nil {
		t.Fatal(err)
	}
	ac := run(t, o)
	consultest.Await(t, "the first probe", func() bool { return ac.acls.Load() != nil })
	return ac
}

// agentAllowsAll reports whether the agent by itself lets a token write all keys. That fills its cache.
func agentAllowsAll(t *testing.T, ac *Control, token string) bool {
	t.Helper()
	writable, err := ac.prover.writablePrefixes(t.Context(), token, []string{""})
	if err != nil {
		t.Fatal(err)
	}
	return len(writable) > 0
}

// decided repeats a check that a busy machine has timed out.
func decided(t *testing.T, check func() error) (err error) {
	t.Helper()
	consultest.Await(t, "a decision", func() bool {
		err = check()
		return err == nil || errors.Is(err, ErrDenied)
	})
	return err
}

// expire makes all that is cached too old for any use, and has searches start afresh.
func expire(ac *Control) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	for _, t := range ac.tokens {
		t.proofs = proofs{list: t.proofs.list, at: t.proofs.at.Add(-100 * maxStaleAge)}
		ac.decisions -= len(t.decisions)
		clear(t.decisions)
	}
}

// randomRules returns a policy about short keys. Most have a wide rule that allows, with exceptions below it.
func randomRules(random *rand.Rand, wide string, keys []string) string {
	rules := fmt.Sprintf("key_prefix %q { policy = %q }\n", wide, []string{"write", "write", "read"}[random.IntN(3)])
	for range random.IntN(7) {
		rules += fmt.Sprintf("%s %q { policy = %q }\n", []string{"key", "key_prefix"}[random.IntN(2)],
			keys[random.IntN(1+random.IntN(len(keys)))], []string{"write", "read", "list", "deny"}[random.IntN(4)])
	}
	return rules
}

type policyTest struct {
	policies  int
	proves    bool // proofs must make many decisions, instead of none
	newTokens bool // each policy has a new token, so that the test needn't wait for the agent's cache
}

// compareRandomPolicies changes a token's policy again and again. After each change, a Control at an agent must
// decide on each key as the server does.
func compareRandomPolicies(t *testing.T, server *consultest.Agent, addr string, tt policyTest) {
	keys := []string{"a", "/", "é"}                     // and all of up to four such letters
	if consultest.AtLeast(t, server.Client, 1, 22, 4) { // the server judges no name that begins with a slash
		keys[1] = "-"
	}
	for i := 0; len(keys) < 120; i++ {
		keys = append(keys, keys[i]+"a", keys[i]+"/", keys[i]+"é")
	}
	ac, judge := startControl(t, addr, consultest.Root), connect(t, server)
	token := server.Grant(`key_prefix "" { policy = "write" }`)
	if !agentAllowsAll(t, ac, token.SecretID) {
		t.Fatal("the agent doesn't know the first policy")
	}
	var c Client
	byProof := 0
	for seed := range uint64(tt.policies) {
		random := rand.New(rand.NewPCG(seed, 0))
		// Under the empty prefix, the leader confirms an agent that still has the first policy.
		rules := randomRules(random, []string{"", "a", "", keys[1], "é"}[seed%5], keys)
		if tt.newTokens {
			token = server.Grant(rules)
		} else if _, _, err := server.Client.ACL().PolicyUpdate(
			&api.ACLPolicy{ID: token.Policies[0].ID, Name: token.Policies[0].Name, Rules: rules}, nil); err != nil {
			t.Fatal(err)
		}
		c = with(t, ac, token.SecretID)
		expire(ac)
		for _, p := range []Permission{Write, Read} {
			questions := make([]Question, len(keys))
			for i, key := range keys {
				questions[i] = Question{key, p}
			}
			truth, err := judge.Ask(t.Context(), token.SecretID, questions)
			if err != nil || truth.Unknown || truth.Strange != "" {
				t.Fatalf("the server says %+v, %v", truth, err)
			}
			for i, key := range keys { // only an agent that may prove prefixes may allow these names
				truth.Allowed[i] = truth.Allowed[i] && (tt.proves || !keyname.TxnMayRefuse(key))
			}
			for _, i := range random.Perm(len(keys)) {
				if r, fresh := ac.lookUp(c.id, hashOf(keys[i]), keys[i:i+1]); fresh && r.allowed == everything {
					byProof++
				}
				err := decided(t, func() error { return c.May(t.Context(), p, keys[i]) })
				if (err == nil) != truth.Allowed[i] {
					t.Fatalf("seed %d: %s on %q: %v, and the server says %v, with\n%s", seed, p, keys[i], err,
						truth.Allowed[i], rules)
				}
			}
			for i := 0; i < len(keys); i += 6 {
				var may Verdicts
				err := decided(t, func() (err error) { may, err = c.Which(t.Context(), p, keys[i:i+6]); return err })
				for n := range 6 {
					if err != nil || may.Has(n) != truth.Allowed[i+n] {
						t.Fatalf("seed %d: %s on %q: %v, %v, and the server says %v, with\n%s", seed, p,
							strings.Join(keys[i:i+6], " "), may, err, truth.Allowed[i:i+6], rules)
					}
				}
			}
		}
	}
	t.Logf("proofs have made %d of %d decisions", byProof, 2*tt.policies*len(keys))
	if tt.proves && byProof < tt.policies*len(keys)/10 || !tt.proves && byProof > 0 {
		t.Errorf("want proofs: %v", tt.proves)
	}
	if _, err := server.Client.ACL().TokenDelete(token.AccessorID, nil); err != nil {
		t.Fatal(err)
	}
	expire(ac)
	for _, key := range keys {
		if err := decided(t, func() error { return c.May(t.Context(), Read, key) }); err != error(errUnknownToken) {
			t.Fatalf("a deleted token reads %q: %v", key, err)
		}
	}
}
