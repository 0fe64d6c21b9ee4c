package consulacl

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"testing"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/fakeconsul"
	"ringkv/integration/harness/tier"
)

func TestOnlyAnAnswerToTheQuestionAllows(t *testing.T) {
	const allowed = `{"Resource":"key","Segment":"a/","Access":"list","Allow":true}`
	for _, tt := range []struct {
		status int
		body   string
		want   []Question
		fails  bool
	}{
		{200, "[" + allowed + "]", []Question{{"a/", List}}, false},
		{200, `[{"Resource":"key","Segment":"a/","Access":"list","Allow":false}]`, nil, false},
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
		p := connect(t, &consultest.Agent{Addr: server.URL}).(agent)
		got, err := p.allows(t.Context(), "token", []Question{{"a/", List}})
		if !slices.Equal(got, tt.want) || (err != nil) != tt.fails {
			t.Errorf("after %d %s, allows = %q, %v, want %q", tt.status, tt.body, got, err, tt.want)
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
		fmt.Fprint(w, `[{"Resource":"key","Access":"list","Allow":true}]`)
	}))
	_ = server.Listener.Close()
	server.Listener = listener
	server.Start()
	defer server.Close()
	p := connect(t, &consultest.Agent{Addr: "unix://./agent"}).(agent)
	if got, err := p.allows(t.Context(), "token", []Question{{"", List}}); len(got) != 1 {
		t.Errorf("allows = %q, %v, want the empty prefix", got, err)
	}
}

// The agent's own settings and its cache must not count. This one allows by default, and has cached the first rules.
func TestRulesAreThoseOfTheServersAtAnyAgent(t *testing.T) {
	tier.CI(t)
	server := consultest.StartACL(t)
	addr := startAgent(t, server, `default_policy = "allow", token_ttl = "1h", policy_ttl = "1h"`)
	own := server.Grant(`acl = "read" agent_prefix "" { policy = "read" }`).SecretID
	token := server.Grant(`key_prefix "" { policy = "write" }`)
	if _, err := connect(t, &consultest.Agent{Addr: addr}).(agent).allows(t.Context(), token.SecretID, []Question{{"a", Read}}); err != nil {
		t.Fatal(err)
	}
	acl, link := server.Client.ACL(), token.Policies[0]
	if _, _, err := acl.PolicyUpdate(&api.ACLPolicy{ID: link.ID, Name: link.Name, Rules: `key "a" { policy = "read" }`}, nil); err != nil {
		t.Fatal(err)
	}
	ac := startControl(t, addr, own)
	c := with(t, ac, token.SecretID)
	may := func(p Permission, key string) error {
		return decided(t, func() error { return c.May(t.Context(), p, key) })
	}
	if may(Read, "a") != nil || may(Write, "a") == nil || may(Read, "b") == nil || ac.Status().KeyByKey != "" {
		t.Errorf("the token doesn't have its new rules: %+v", ac.Status())
	}

	// An operator replaces the secret, and keeps the accessor.
	if _, err := acl.TokenDelete(token.AccessorID, nil); err != nil {
		t.Fatal(err)
	}
	if _, _, err := acl.TokenCreate(&api.ACLToken{AccessorID: token.AccessorID, Policies: token.Policies}, nil); err != nil {
		t.Fatal(err)
	}
	consultest.Await(t, "the old secret is rejected", func() bool {
		ac.renewIfKnown(t.Context(), c.id)
		return may(Read, "a") == error(errUnknownToken)
	})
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
		reads := r.Method == "GET" || (r.Method == "POST" && r.URL.Path == "/v1/internal/acl/authorize")
		if r.Method == "PUT" && r.URL.Path == "/v1/txn" {
			var ops api.TxnOps
			reads = json.Unmarshal(body, &ops) == nil && !slices.ContainsFunc(ops, func(op *api.TxnOp) bool {
				return op.KV == nil || (op.KV.Verb != api.KVCheckIndex && op.KV.Verb != api.KVCheckNotExists)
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
	config.Address = onlyReads(t, addr)
	consul, err := NewConsul(config, func() string { return ownToken })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(config.Transport.CloseIdleConnections)
	o := Options{Consul: consul, Placement: "ringkv/placement", Log: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry()}
	if err := o.Trust.Set("none"); err != nil {
		t.Fatal(err)
	}
	ac := run(t, o)
	consultest.Await(t, "the first probe", func() bool { return ac.acls.Load() != nil })
	return ac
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
