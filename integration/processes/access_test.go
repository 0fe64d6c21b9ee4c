//go:build integration && linux

package processes

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/fakeconsul"
	"ringkv/integration/harness/kvtest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// appRules are those of a program that uses ringkv.
const appRules = `
	key_prefix "app/" { policy = "write" }
	key_prefix "app/secret" { policy = "deny" }
	key_prefix "doc/" { policy = "read" }`

// newGuarded starts a cluster with a -trust, or the default if that is empty. Its Consul denies whatever isn't allowed.
// All programs have the tokens that deploy/docs/security.md describes.
func newGuarded(t *testing.T, trust string, o Options) *Cluster {
	t.Helper()
	needApart(t)
	consul := consultest.StartACL(t)
	if _, err := consul.Client.Agent().UpdateAgentACLToken(consultest.Root, nil); err != nil {
		t.Fatal(err)
	}
	addr := consul.Addr
	if o.NewerConsul {
		addr = newConsulLink(t, addr, fakeconsul.ValidatingTxns).addr
	}
	env := func(programs string) []string {
		env := []string{"CONSUL_HTTP_ADDR=" + addr, "CONSUL_HTTP_TOKEN=" + consul.Grant(documentedRules(t, programs)).SecretID}
		if trust != "" {
			env = append(env, "RINGKV_TRUST="+trust)
		}
		return env
	}
	o.Consul, o.Away, o.NodeEnv = consul, true, env("nodes")
	o.GatewayEnv = append(o.GatewayEnv, env("gateways")...)
	return NewCluster(t, o)
}

// documentedRules returns the package's policy for "nodes" or "gateways".
func documentedRules(t *testing.T, programs string) string {
	t.Helper()
	return string(read(t, "../../deploy/package/policies/ringkv-"+strings.TrimSuffix(programs, "s")+".hcl"))
}

// A question is a request, and the status that answers it.
type question struct {
	token   string // a header
	request string // such as "PUT /kv/a", and maybe " | " and one more header
	status  int
}

// expect asks the program at addr.
func (c *Cluster) expect(t *testing.T, addr string, questions ...question) {
	t.Helper()
	for _, q := range questions {
		if r := c.ask(t, addr, q.token, q.request); r.Status != q.status {
			t.Errorf("%s of %s with %q = %v, want %d", q.request, addr, q.token, r, q.status)
		}
	}
}

func (c *Cluster) ask(t *testing.T, addr, token, request string) load.Reply {
	t.Helper()
	request, header, _ := strings.Cut(request, " | ")
	method, path, _ := strings.Cut(request, " ")
	var body *string
	if method == "PUT" {
		body = new(string)
		*body = "value"
	}
	headers := slices.DeleteFunc([]string{token, header}, func(h string) bool { return h == "" })
	return c.client.Do(t.Context(), method, addr, path, body, headers...)
}

// environment returns a variable that a program was started with.
func (c *Cluster) environment(t *testing.T, name, variable string) string {
	t.Helper()
	for _, line := range slices.Backward(c.process(t, name).Env) {
		if value, found := strings.CutPrefix(line, variable+"="); found {
			return value
		}
	}
	t.Fatalf("%s has no %s", name, variable)
	return ""
}

func tokenHeader(token *api.ACLToken) string { return "X-Consul-Token: " + token.SecretID }

// Where Consul has ACLs, programs on other machines need a token, and a node hears only programs
// that Consul lists.
func TestTokensOpenKeys(t *testing.T) {
	t.Parallel()
	c := newGuarded(t, "loopback", Options{})
	app := tokenHeader(c.Consul.Grant(appRules))
	for _, name := range []string{"g1", "n1"} {
		c.expect(t, c.Away(t, name), []question{
			{app, "PUT /kv/app/x", 200},
			{app, "GET /kv/app/x", 200},
			{app, "GET /v1/kv/app/x", 200},
			{app, "GET /kv/app/secret", 403},
			{app, "PUT /kv/doc/x", 403},
			{"", "GET /kv/app/x", 403},
			{"", "PUT /kv/app/x", 403},
			{"", "GET /v1/kv/app/x", 403},
			{"", "GET /status", 200},
		}...)
		c.expect(t, c.Address(t, name), question{"", "GET /kv/app/x", 200})
	}
	c.expectClosed(t, "n1")
	t.Run("locks", func(t *testing.T) { kvtest.RunLockRights(t, c.Consul, c.Away(t, "g1")) })
	t.Run("a destroy frees hidden keys", c.expectHiddenKeyFreed)
	t.Run("who changed it", func(t *testing.T) { c.expectNamed(t, app) })
	t.Run("who makes the load", func(t *testing.T) { c.expectTop(t, app) })
	t.Run("changes by a plan", func(t *testing.T) { shell{T: t, c: c}.changeWithFewRights() })
	c.expectProxyAdvice(t, app)
	c.expectCachedValueDenied(t, app)
}

// expectCachedValueDenied checks that a value which a trusted client has brought into the gateway's cache needs its right.
func (c *Cluster) expectCachedValueDenied(t *testing.T, app string) {
	trusted, value := c.Address(t, "g1"), strings.Repeat("s", 10<<10)
	if r := c.client.Put(t.Context(), trusted, "app/secret", value); r.Status != 200 {
		t.Fatalf("PUT = %v", r)
	}
	for range 3 {
		c.expect(t, trusted, question{"", "GET /kv/app/secret", 200})
	}
	if metrics := c.client.Do(t.Context(), "GET", trusted, "/metrics", nil).Text; !strings.Contains(metrics, "\nringkv_value_cache_bytes 1") {
		t.Error("the value isn't cached, so this shows nothing")
	}
	c.expect(t, c.Away(t, "g1"), question{app, "GET /kv/app/secret", 403}, question{app, "GET /v1/kv/app/secret?raw", 403},
		question{"", "GET /v1/kv/app/secret", 403})
}

// expectHiddenKeyFreed checks that it takes only the right to a session to free its keys, as in Consul.
func (c *Cluster) expectHiddenKeyFreed(t *testing.T) {
	root, err := api.NewClient(&api.Config{Address: c.Away(t, "g1"), Token: consultest.Root})
	if err != nil {
		t.Fatal(err)
	}
	session, _, err := root.Session().CreateNoChecks(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	if ok, _, err := root.KV().Acquire(&api.KVPair{Key: "hidden/lock", Session: session}, nil); !ok {
		t.Fatalf("the lock is refused: %v", err)
	}
	for _, row := range []struct{ rules, holder string }{
		{`key_prefix "" { policy = "write" }`, session},
		{`session_prefix "" { policy = "write" }`, ""},
	} {
		var response json.RawMessage
		_, err := root.Raw().Write("/v1/session/destroy/"+session, nil, &response,
			&api.WriteOptions{Token: c.Consul.Grant(row.rules).SecretID})
		if (err == nil) != (row.holder == "") || (err == nil && string(response) != "true") {
			t.Errorf("the destroy with %s = %s, %v", row.rules, response, err)
		}
		if pair, _, err := root.KV().Get("hidden/lock", nil); pair == nil || pair.Session != row.holder {
			t.Errorf("after the destroy with %s, the key is %+v, %v, want the holder %q", row.rules, pair, err, row.holder)
		}
	}
}

// expectNamed changes a key in each way that a gateway offers. The log names the token, also once that
// is deleted, to a reader without any right on ringkv's own keys.
func (c *Cluster) expectNamed(t *testing.T, reader string) {
	acl, addr := c.Consul.Client.ACL(), c.Away(t, "g1")
	rights := c.Consul.Grant(appRules)
	token, _, err := acl.TokenCreate(&api.ACLToken{Description: "deploy-bot", Policies: rights.Policies}, nil)
	if err != nil {
		t.Fatal(err)
	}
	session, _, err := c.Consul.Client.Session().CreateNoChecks(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	load.Eventually(t, patience, "history has begun", func() error {
		if r := c.ask(t, addr, reader, fmt.Sprint("GET /log/app/by?since=", time.Now().Unix())); r.Status != 200 {
			return fmt.Errorf("the log is %v", r)
		}
		return nil
	})
	first := c.ask(t, addr, tokenHeader(token), "PUT /kv/app/by")
	changes := [][]string{
		{"DELETE", "/kv/app/by", ""},
		{"POST", "/undo/app/by?to=" + first.Version, "", "If-None-Match: *"},
		{"DELETE", "/v1/kv/app/by?recurse", ""},
		{"PUT", "/v1/kv/app/by?cas=0", "cas"},
		{"PUT", "/v1/kv/app/by", "plain"},
		{"PUT", "/v1/kv/app/by?acquire=" + session, "locked"},
		{"PUT", "/v1/kv/app/by?release=" + session, "released"},
		{"PUT", "/v1/txn", `[{"KV":{"Verb":"delete","Key":"app/by"}}]`},
		{"POST", "/import", `{"key":"app/by","value":"imported"}`},
	}
	for _, ch := range changes {
		r := c.client.Do(t.Context(), ch[0], addr, ch[1], &ch[2], append(ch[3:], tokenHeader(token))...)
		if r.Status != 200 {
			t.Fatalf("%v = %v", ch, r)
		}
	}
	by := `"accessor":"` + token.AccessorID + `","description":"deploy-bot"}`
	named := func() error {
		r := c.ask(t, addr, reader, "GET /log/app/by")
		if strings.Count(r.Text, by) != 1+len(changes) || strings.Contains(r.Text, token.SecretID) {
			return fmt.Errorf("the log is %v, want %d lines with %s", r, 1+len(changes), by)
		}
		return nil
	}
	load.Eventually(t, patience, "the log names the token", named)
	if _, err := acl.TokenDelete(token.AccessorID, nil); err != nil {
		t.Fatal(err)
	}
	if err := named(); err != nil {
		t.Error(err)
	}
}

// expectNoRouteDenied sends a GET to each route of a gateway's OpenAPI document, with a token that may write all keys.
func (c *Cluster) expectNoRouteDenied(t *testing.T, gateway string) {
	addr, token := c.Address(t, gateway), tokenHeader(c.Consul.Grant(`key_prefix "" { policy = "write" }`))
	asked := 0
	for path, item := range newDescribedGateway(t, addr).doc.Paths.Map() {
		if item.Get == nil {
			continue
		}
		path = pathParameter.ReplaceAllString(strings.Replace(path, "/at/{time}", fmt.Sprint("/at/", time.Now().Unix()), 1), "x")
		if strings.HasPrefix(path, "/watch/") {
			path += "?once&single"
		}
		if asked++; c.ask(t, addr, token, "GET "+path).Status == 403 {
			t.Errorf("GET %s is denied", path)
		}
	}
	if asked < 20 {
		t.Errorf("the document has only %d routes for GET", asked)
	}
}

// All ways to ask for a key need the right to it, wherever the token stands.
func TestTokensInDetail(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := newGuarded(t, "loopback", Options{})
	c.Start(t, "g2", "RINGKV_TRUST=none")
	c.Start(t, "g3", "RINGKV_TRUST=any")
	c.WaitWhole(t)
	granted := c.Consul.Grant(appRules)
	app, secret := tokenHeader(granted), granted.SecretID
	late := c.beginToLose(t)
	c.expect(t, c.Address(t, "g1"), question{"", "PUT /kv/app/secret", 200})
	c.expect(t, c.Address(t, "g2"), question{app, "GET /sessions/seen?session=a", 403})
	const madeUp = "2b6ac8b1-3a5c-4f0e-a3d8-5f2f70b4a9c1"
	t.Run("a token for all keys may use every route", func(t *testing.T) { c.expectNoRouteDenied(t, "g2") })

	for name, questions := range map[string][]question{
		"where the token stands": {
			{"Authorization: Bearer " + secret, "PUT /kv/app/x", 200},
			{"Authorization: bearer " + secret, "GET /kv/app/x", 200},
			{"", "GET /kv/app/x?token=" + secret, 200},
			{"", "GET /v1/kv/app/x?token=" + secret, 200},
			{app, "GET /kv/app/x?token=" + madeUp, 403}, // the first that Consul looks at
			{"X-Consul-Token: " + madeUp, "GET /kv/app/x?token=" + secret, 200},
			{"", "GET /kv/app/x?token=%00", 400},
		},
		"rights": {
			{app, "GET /kv/doc/x", 404},
			{app, "PUT /kv/doc/x", 403},
			{app, "DELETE /kv/doc/x", 403},
			{app, "GET /kv/other", 403},
			{app, "GET /kv/app%2Fsecret", 403},
			{app, "GET /kv/app/secret/below", 403},
		},
		"ways to ask": {
			{app, "HEAD /kv/app/secret", 403},
			{app, "GET /kv/app/secret?raw", 403},
			{app, "GET /kv/app/secret?stale", 403},
			{app, "GET /kv/app/secret | Accept: text/plain", 403},
			{app, "GET /kv/app/secret | If-None-Match: *", 403},
			{app, "PUT /kv/app/secret | If-Match: *", 403},
			{app, "PUT /kv/app/secret?ttl=30s", 403},
			{app, "DELETE /kv/app/secret", 403},
			{app, "GET /v1/kv/app/secret?raw", 403},
			{app, "PUT /v1/kv/app/secret?cas=0", 403},
			{app, "DELETE /v1/kv/app/secret", 403},
			{app, "DELETE /v1/kv/app/?recurse", 403},
		},
		"tokens that are none": {
			{"", "GET /kv/app/x", 403},
			{"X-Consul-Token: " + madeUp, "GET /kv/app/x", 403},
			{"X-Consul-Token: anonymous", "GET /kv/app/x", 403},
			{"Authorization: Basic " + secret, "GET /kv/app/x", 403},
		},
	} {
		t.Run(name, func(t *testing.T) {
			c.expect(t, c.Away(t, "g1"), questions...)
			c.expect(t, c.Away(t, "n1"), questions...)
			c.expect(t, c.Address(t, "g2"), questions...) // which trusts nobody
		})
	}
	t.Run("a node's own copy", func(t *testing.T) {
		c.waitStored(t, "app/x", "n1") // the write was acknowledged by any two nodes
		c.expect(t, c.Away(t, "n1"), []question{
			{app, "GET /local/app/secret", 403},
			{app, "GET /local/app/x", 200},
			{"", "GET /local/app/x", 403},
		}...)
	})
	t.Run("a large value isn't even read", func(t *testing.T) { c.expectUnread(t, app) })
	t.Run("a gateway that is off", func(t *testing.T) {
		c.expect(t, c.Away(t, "g3"), []question{
			{"", "PUT /kv/app/secret", 200},
			{app, "GET /kv/app/secret", 200},
			{"X-Consul-Token: " + madeUp, "GET /kv/app/secret", 200},
		}...)
		c.expectWarning(t, "g3", true)
		c.expectWarning(t, "g1", false)
	})
	t.Run("consul kv", func(t *testing.T) {
		for command, want := range map[string]string{
			"kv get app/x": "value", "kv get app/secret": "lacks permission 'key:read'",
			"kv get -keys": "app/", "kv put doc/x 1": "lacks permission 'key:write'",
		} {
			cmd := exec.CommandContext(t.Context(), consulProgram(t), strings.Fields(command)...)
			cmd.Env = append(os.Environ(), "CONSUL_HTTP_ADDR="+c.Away(t, "g1"),
				"CONSUL_HTTP_TOKEN="+secret)
			if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), want) {
				t.Errorf("consul %s prints %s, want %s", command, out, want)
			}
		}
	})
	t.Run("agents that let everybody in", func(t *testing.T) { c.useOtherAgents(t, app) })
	t.Run("a node leaves", func(t *testing.T) { c.leaveWithToken(t, app) })
	t.Run("rights that end", func(t *testing.T) {
		for why, token := range late {
			load.Eventually(t, patience, why, func() error {
				if r := c.ask(t, c.Away(t, "g1"), token, "PUT /kv/app/late"); r.Status != 403 {
					return fmt.Errorf("PUT = %v, want 403", r)
				}
				return nil
			})
		}
	})
	t.Run("nobody is told the token", func(t *testing.T) {
		for _, name := range slices.Concat(c.Gateways(), c.Nodes()) {
			metrics := c.ask(t, c.Address(t, name), "", "GET /metrics")
			status := c.ask(t, c.Address(t, name), "", "GET /status")
			text := c.process(t, name).Tail(1<<30) + metrics.Text + status.Text
			if at := strings.Index(text, secret); at >= 0 {
				t.Errorf("%s tells the token: %s", name, text[max(0, at-200):at])
			}
		}
	})
	t.Run("who can register as a node", func(t *testing.T) { c.registerByNomad(t) })
}

// beginToLose returns tokens, each by why it loses the right to write within a minute or so.
func (c *Cluster) beginToLose(t *testing.T) map[string]string {
	t.Helper()
	acl := c.Consul.Client.ACL()
	deleted, cut := c.Consul.Grant(appRules), c.Consul.Grant(appRules)
	expiring, _, err := acl.TokenCreate(&api.ACLToken{
		Policies: c.Consul.Grant(appRules).Policies, ExpirationTTL: time.Minute}, nil)
	if err != nil {
		t.Fatal(err)
	}
	tokens := map[string]string{"a deleted token": tokenHeader(deleted),
		"a policy without write": tokenHeader(cut), "an expired token": tokenHeader(expiring)}
	for _, token := range tokens {
		c.expect(t, c.Away(t, "g1"), question{token, "PUT /kv/app/late", 200})
	}
	if _, err := acl.TokenDelete(deleted.AccessorID, nil); err != nil {
		t.Fatal(err)
	}
	c.changeRules(t, cut.SecretID, "write", "read")
	return tokens
}

// changeRules replaces a text in the policy of a token.
func (c *Cluster) changeRules(t *testing.T, secret, from, to string) {
	t.Helper()
	token, _, err := c.Consul.NewClient(secret).ACL().TokenReadSelf(nil)
	if err != nil {
		t.Fatal(err)
	}
	acl := c.Consul.Client.ACL()
	policy, _, err := acl.PolicyRead(token.Policies[0].ID, nil)
	if err != nil || !strings.Contains(policy.Rules, from) {
		t.Fatalf("the policy of a token is %+v (%v), want one with %s", policy, err, from)
	}
	policy.Rules = strings.ReplaceAll(policy.Rules, from, to)
	if _, _, err := acl.PolicyUpdate(policy, nil); err != nil {
		t.Fatal(err)
	}
}

// expectUnread offers a large value that the token may not write. The answer comes before it.
func (c *Cluster) expectUnread(t *testing.T, token string) {
	transport := &http.Transport{ExpectContinueTimeout: patience}
	defer transport.CloseIdleConnections()
	value := strings.NewReader(strings.Repeat("v", 1<<20))
	r, err := http.NewRequestWithContext(t.Context(), "PUT", "http://"+c.Away(t, "g1")+"/kv/doc/x",
		value)
	if err != nil {
		t.Fatal(err)
	}
	name, secret, _ := strings.Cut(token, ": ")
	r.Header.Set(name, secret)
	r.Header.Set("Expect", "100-continue")
	resp, err := transport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.Copy(io.Discard, resp.Body)
	_ = resp.Body.Close()
	if resp.StatusCode != 403 || value.Len() != 1<<20 {
		t.Errorf("PUT = %s with %d bytes left to send, want 403 before the first", resp.Status,
			value.Len())
	}
}

// expectWarning checks whether a program says that everybody can read all keys.
func (c *Cluster) expectWarning(t *testing.T, name string, want bool) {
	t.Helper()
	const warning = "see -trust"
	status := c.ask(t, c.Address(t, name), "", "GET /status").Text
	log := c.process(t, name).Tail(1 << 20)
	if strings.Contains(status, warning) != want || strings.Contains(log, warning) != want {
		t.Errorf("%s warns of open access: want %v in /status and log:\n%s\n%s",
			name, want, status, log)
	}
}

// startClientAgent starts a client agent with settings in HCL, and waits until it has joined a server.
func startClientAgent(t *testing.T, server *consultest.Agent, name, settings string) (addr string, _ *subprocess.Process) {
	members, err := server.Client.Agent().Members(false)
	if err != nil {
		t.Fatal(err)
	}
	join := members[slices.IndexFunc(members, (*api.AgentMember).IsConsulServer)]
	ports, err := subprocess.FreePorts(3)
	if err != nil {
		t.Fatal(err)
	}
	agent := subprocess.Consul{Name: name, Dir: t.TempDir(), Ports: [3]int(ports),
		Args: []string{"-server=false", "-bootstrap-expect=0", "-hcl=" + settings, fmt.Sprintf("-retry-join=%s:%d", join.Addr, join.Port)}}
	command, err := agent.Command()
	if err != nil {
		t.Fatal(err)
	}
	running, err := subprocess.Start(command)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = running.Kill() })
	load.Eventually(t, patience, name+" knows the servers", func() error {
		return subprocess.Ask(t.Context(), "GET", "http://"+agent.Addr()+"/v1/status/leader", "", nil)
	})
	return agent.Addr(), running
}

// useOtherAgents starts gateways at Consul agents that would let anybody do anything: one knows no
// ACLs, and one has a token of its own for requests without one.
func (c *Cluster) useOtherAgents(t *testing.T, token string) {
	for name, settings := range map[string]string{
		"g4": "",
		"g5": `acl { enabled = true, tokens { agent = "` + consultest.Root + `", default = "` +
			consultest.Root + `" } }`,
	} {
		addr, _ := startClientAgent(t, c.Consul, "agent-"+name, settings)
		c.expect(t, addr, question{"", "GET /v1/agent/self", 200})
		c.Start(t, name, "CONSUL_HTTP_ADDR="+addr)
		c.WaitWhole(t)
		c.expect(t, c.Away(t, name), []question{
			{"", "GET /kv/app/x", 403}, {"", "PUT /kv/app/x", 403}, {token, "PUT /kv/app/x", 200},
			{token, "GET /kv/app/secret", 403},
		}...)
		c.Kill(t, name)
		c.Forget(name)
	}
}

// leaveWithToken has a node leave that trusts nobody. It takes a token that may write the placement.
func (c *Cluster) leaveWithToken(t *testing.T, app string) {
	c.Start(t, "n4", "RINGKV_TRUST=none")
	c.WaitWhole(t)
	node := "X-Consul-Token: " + c.environment(t, "n4", "CONSUL_HTTP_TOKEN")
	c.expect(t, c.Address(t, "n4"), []question{
		{"", "POST /leave", 403}, {app, "POST /leave", 403}, {app, "GET /lost?node=n1", 403},
		{"", "POST /stop-now", 403}, {app, "POST /stop-now", 403}, {node, "POST /stop-now", 409},
		{node, "POST /leave", 202},
	}...)
	if status := c.AwaitExit(t, "n4"); status != 0 {
		t.Errorf("n4 ended with status %d after it had left, want 0", status)
	}
	c.Forget("n4")
	c.WaitWhole(t)
}

// registerByNomad registers a node by a token that Nomad's clients have: it may register all
// services. An exact name in another policy takes that back.
func (c *Cluster) registerByNomad(t *testing.T) {
	const nomad = `service_prefix "" { policy = "write" }`
	const protect = `service "ringkv-node" { policy = "read" } ` +
		`service "ringkv-gateway" { policy = "read" }`
	one, two := c.Consul.Grant(nomad), c.Consul.Grant(protect)
	both, _, err := c.Consul.Client.ACL().TokenCreate(&api.ACLToken{
		Policies: slices.Concat(one.Policies, two.Policies)}, nil)
	if err != nil {
		t.Fatal(err)
	}
	register := func(token *api.ACLToken) error {
		return c.Consul.NewClient(token.SecretID).Agent().ServiceRegister(
			&api.AgentServiceRegistration{Name: "ringkv-node", ID: "rogue"})
	}
	if err := register(both); err == nil || !strings.Contains(err.Error(), "403") {
		t.Errorf("a token with the policy of deploy/docs/security.md registers a node: %v, want 403", err)
	}
	if err := register(one); err != nil {
		t.Errorf("a token of Nomad's registers no node: %v", err)
	}
}

// Where Consul has no ACLs, only the address of a client decides.
func TestAccessWithoutACLs(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := NewCluster(t, Options{Away: true})
	c.Start(t, "g2", "RINGKV_TRUST=loopback,192.0.2.0/24")
	c.Start(t, "g3", "RINGKV_TRUST=any")
	c.WaitWhole(t)
	for _, addr := range []string{c.Away(t, "g1"), c.Away(t, "n1")} {
		c.expect(t, addr, []question{
			{"", "PUT /kv/a", 403},
			{"", "GET /kv/a", 403},
			{"X-Consul-Token: any", "GET /kv/a", 403},
			{"", "GET /kv/a | X-Forwarded-For: 127.0.0.1", 403},
			{"", "GET /kv/a | Forwarded: for=127.0.0.1", 403},
			{"", "GET /health-check", 200},
			{"", "GET /status", 200},
			{"", "GET /metrics", 200},
		}...)
		if r := c.ask(t, addr, "", "GET /kv/a"); !strings.Contains(r.Text, "-trust") {
			t.Errorf("GET = %v, want a reason that names -trust", r)
		}
	}
	for _, path := range []string{"/livez", "/readyz", "/ring", "/ring/owners?key=a"} {
		c.expect(t, c.Away(t, "g1"), question{"", "GET " + path, 200})
	}
	for _, path := range []string{"/placement", "/move"} {
		c.expect(t, c.Away(t, "n1"), question{"", "GET " + path, 200})
	}
	for _, addr := range []string{c.Address(t, "g1"), c.Address(t, "n1"), c.Away(t, "g2"),
		c.Away(t, "g3")} {
		c.expect(t, addr, question{"", "PUT /kv/a", 200}, question{"", "GET /kv/a", 200})
	}
	c.expectWarning(t, "g1", false)
	c.expectWarning(t, "g2", false)
	c.expectWarning(t, "g3", true)
	c.expectClosed(t, "n1") // although g3 has -trust any
	if r := c.ask(t, c.Away(t, "g3"), "", "GET /metrics"); !regexp.MustCompile(
		`(?m)^ringkv_http_requests_without_token_total 2$`).MatchString(r.Text) {
		t.Errorf("a gateway that is off doesn't count two requests without a token")
	}
}
