//go:build integration && linux

package processes

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/replay"
	"ringkv/integration/harness/tier"
)

// This file replays the requests of clients that the tests can't run. Each replay also runs against Consul, which shows
// that it is right.

// A kvServer is a Consul agent or a gateway, as a client with a token sees it.
type kvServer struct{ addr, token string }

type kvResponse struct {
	status int
	header http.Header
	body   string
}

func (r kvResponse) index() string { return r.header.Get("X-Consul-Index") }

// send sends a request such as "GET /v1/kv/a". Each header is a name, a colon, a space and a value.
func (s kvServer) send(t *testing.T, request, body string, headers ...string) kvResponse {
	t.Helper()
	method, path, _ := strings.Cut(request, " ")
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, "http://"+s.addr+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if s.token != "" {
		req.Header.Set("X-Consul-Token", s.token)
	}
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		req.Header.Set(name, value)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	return readResponse(t, resp)
}

func readResponse(t *testing.T, resp *http.Response) kvResponse {
	t.Helper()
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return kvResponse{resp.StatusCode, resp.Header, string(body)}
}

// ok is send for a request that must get 200. It decodes the body into result, unless that is nil.
func (s kvServer) ok(t *testing.T, request, body string, result any) kvResponse {
	t.Helper()
	r := s.send(t, request, body)
	if r.status != http.StatusOK {
		t.Fatalf("%s = %d %s", request, r.status, r.body)
	}
	if result != nil {
		if err := json.Unmarshal([]byte(r.body), result); err != nil {
			t.Fatalf("%s = %s: %v", request, r.body, err)
		}
	}
	return r
}

func (s kvServer) client(t *testing.T) *api.Client {
	t.Helper()
	client, err := api.NewClient(&api.Config{Address: s.addr, Token: s.token})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// replayStartups sends what clients ask before they use keys, or in their health checks.
func replayStartups(t *testing.T, s kvServer) {
	client := s.client(t)
	t.Run("Terraform's provider", func(t *testing.T) {
		self, err := client.Agent().Self()
		datacenter, found := self["Config"]["Datacenter"].(string)
		if err != nil || !found {
			t.Fatalf("the agent is %v, %v, want its datacenter", self, err)
		}
		s.ok(t, "PUT /v1/kv/app/terraform?dc="+datacenter, "value", nil)
		s.ok(t, "GET /v1/kv/app/terraform?dc="+datacenter, "", nil)
		s.ok(t, "DELETE /v1/kv/app/terraform?dc="+datacenter, "", nil)
	})
	t.Run("Spring's health check", func(t *testing.T) {
		for _, s := range []kvServer{s, {addr: s.addr}} { // some releases send no token here
			var leader string
			var services map[string][]string
			s.ok(t, "GET /v1/status/leader", "", &leader)
			s.ok(t, "GET /v1/catalog/services", "", &services)
			if leader == "" || services == nil {
				t.Errorf("the leader is %q, and the services are %v", leader, services)
			}
		}
	})
	t.Run("datacenters and peers", func(t *testing.T) {
		for _, path := range []string{"/v1/catalog/datacenters", "/v1/status/peers"} {
			var names []string
			if s.ok(t, "GET "+path, "", &names); len(names) != 1 {
				t.Errorf("%s = %q, want one name", path, names)
			}
		}
	})
}

// replayMicronaut reads a folder, and watches it with the highest ModifyIndex, which is a Java Integer.
func replayMicronaut(t *testing.T, s kvServer) {
	var entries []struct {
		Value       []byte
		ModifyIndex int32
	}
	s.ok(t, "PUT /v1/kv/micronaut/application/a", "0", nil)
	s.ok(t, "GET /v1/kv/micronaut/?recurse", "", &entries)
	for _, value := range []string{"1", "2"} {
		s.ok(t, "PUT /v1/kv/micronaut/application/a", value, nil)
		s.ok(t, fmt.Sprint("GET /v1/kv/micronaut/application/?recurse=true&index=", entries[0].ModifyIndex), "", &entries)
		if string(entries[0].Value) != value {
			t.Errorf("the watch gets %q, want %q", entries[0].Value, value)
		}
	}
}

// replayLua reads a key as lua-resty-consul does, whose numbers are floats that print with 14 digits. A header is text.
func replayLua(t *testing.T, s kvServer) {
	var entries []struct{ ModifyIndex float64 }
	s.ok(t, "PUT /v1/kv/lua/a", "0", nil)
	first := s.ok(t, "GET /v1/kv/lua/a", "", &entries)
	if r := s.ok(t, "PUT /v1/kv/lua/a?cas="+first.index(), "1", nil); strings.TrimSpace(r.body) != "true" {
		t.Errorf("?cas with the header = %s", r.body)
	}
	if r := s.ok(t, fmt.Sprintf("GET /v1/kv/lua/a?raw&index=%.14g", entries[0].ModifyIndex), "", nil); r.body != "1" {
		t.Errorf("the wait with ModifyIndex gets %q, want the new value", r.body)
	}
}

// replayAPISIX follows a folder with the index of the header, as the discovery consul_kv does.
func replayAPISIX(t *testing.T, s kvServer) {
	index := "0"
	for i := range 3 {
		s.ok(t, fmt.Sprint("PUT /v1/kv/apisix/web/10.0.0.1:", 8000+i), `{"weight":1}`, nil)
		var entries []struct{ Key string }
		r := s.ok(t, "GET /v1/kv/apisix?recurse=true&wait=60s&index="+index, "", &entries)
		if r.index() == index || len(entries) != i+1 {
			t.Fatalf("after %d servers and the index %s: %s with the index %s", i+1, index, r.body, r.index())
		}
		index = r.index()
	}
}

// replayVitess creates, updates, watches and deletes a file of the topology. Its version comes from a transaction.
func replayVitess(t *testing.T, s kvServer) {
	const key = "vitess/global/Keyspace"
	client := s.client(t)
	run := func(want bool, ops ...api.KVTxnOp) *api.TxnResponse {
		t.Helper()
		var txn api.TxnOps
		for _, op := range ops {
			op.Key = key
			txn = append(txn, &api.TxnOp{KV: &op})
		}
		committed, resp, _, err := client.Txn().Txn(txn, nil)
		if err != nil || committed != want {
			t.Fatalf("%+v = %v, %v, want %v", ops, committed, err, want)
		}
		return resp
	}
	created := run(true, api.KVTxnOp{Verb: api.KVCAS, Value: []byte("1")}).Results[0].KV.ModifyIndex
	run(false, api.KVTxnOp{Verb: api.KVCAS, Value: []byte("again")})
	updated := run(true, api.KVTxnOp{Verb: api.KVCAS, Value: []byte("2"), Index: created}).Results[0].KV.ModifyIndex
	pair, _, err := client.KV().Get(key, &api.QueryOptions{WaitIndex: created, WaitTime: 30 * time.Second})
	if err != nil || pair == nil || pair.ModifyIndex != updated {
		t.Fatalf("the watch gets %+v, %v, want the index %d", pair, err, updated)
	}
	get := api.KVTxnOp{Verb: api.KVGet}
	if failed := run(false, get, api.KVTxnOp{Verb: api.KVDeleteCAS, Index: created}).Errors[0]; failed.OpIndex != 1 {
		t.Errorf("a delete of an old version fails with %+v, want its second operation to fail", failed)
	}
	run(true, get, api.KVTxnOp{Verb: api.KVDeleteCAS, Index: updated})
	if failed := run(false, get, api.KVTxnOp{Verb: api.KVDelete}).Errors[0]; failed.OpIndex != 0 {
		t.Errorf("a delete of an absent file fails with %+v, want its first operation to fail", failed)
	}
}

// askAsUpsync lists a folder as nginx-upsync does, over HTTP/1.0.
func askAsUpsync(t *testing.T, addr, index string) kvResponse {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	const request = "GET /v1/kv/upstreams/?recurse&index=%s HTTP/1.0\r\nHost: %s\r\nAccept: */*\r\n\r\n"
	if _, err := fmt.Fprintf(conn, request, index, addr); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	return readResponse(t, resp)
}

func replayUpsync(t *testing.T, s kvServer) {
	index := "0"
	for _, server := range []string{"10.0.0.1:80", "10.0.0.2:80"} {
		s.ok(t, "PUT /v1/kv/upstreams/"+server, "", nil)
		r := askAsUpsync(t, s.addr, index)
		if r.status != http.StatusOK || !strings.Contains(r.body, server) {
			t.Fatalf("the list is %d %s, want %s in it", r.status, r.body, server)
		}
		index = r.index()
	}
}

// replayShortWaits sends blocking queries of 20 µs to 1 ms, with an old index and with the latest: 1,000 to the first
// path, and 100 to each other one.
func replayShortWaits(t *testing.T, s kvServer, paths ...string) {
	old := map[string]string{}
	for _, path := range paths {
		old[path] = s.send(t, "GET "+path, "").index()
	}
	s.ok(t, "PUT /v1/kv/waits/a", "changed", nil)
	queries := 1000
	for _, path := range paths {
		latest, failed := s.send(t, "GET "+path, ""), 0
		if latest.index() == "" {
			t.Fatalf("GET %s = %d %s", path, latest.status, latest.body)
		}
		for i := range queries {
			index := []string{old[path], latest.index()}[i%2]
			r := s.send(t, fmt.Sprintf("GET %s&index=%s&wait=%dus", path, index, 20+i/2%50*20), "")
			if r.status != latest.status {
				failed++
				t.Logf("GET %s = %d %s", path, r.status, r.body)
			}
		}
		if failed > 0 {
			t.Errorf("%d of %d short waits for %s fail", failed, queries, path)
		}
		queries = 100
	}
}

// A namedServer is one of the places where a replay runs.
type namedServer struct {
	name string
	kvServer
}

func replayAt(t *testing.T, client string, replay func(*testing.T, kvServer), servers ...namedServer) {
	for _, s := range servers {
		t.Run(client+" at "+s.name, func(t *testing.T) { replay(t, s.kvServer) })
	}
}

// trustAway is the environment of a program that serves remote clients without ACLs.
var trustAway = []string{"RINGKV_TRUST=auto," + away}

func TestReplayedClients(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{Nodes: 1, Replicas: 1, Away: true, GatewayEnv: trustAway})
	c.Start(t, "g2", "RINGKV_SHORT_INDEXES=true")
	c.WaitWhole(t)
	consul := namedServer{"Consul", kvServer{addr: c.Consul.Addr}}
	remote := namedServer{"a remote gateway", kvServer{addr: c.Away(t, "g1")}}
	short := namedServer{"a gateway with short indexes", kvServer{addr: c.Away(t, "g2")}}
	replayAt(t, "start-ups", replayStartups, consul, remote)
	replayAt(t, "APISIX", replayAPISIX, consul, remote)
	replayAt(t, "Vitess", replayVitess, consul, remote)
	replayAt(t, "Vault", func(t *testing.T, s kvServer) { startVault(t, s.addr, s.token) }, consul, remote)
	replayAt(t, "Micronaut", replayMicronaut, consul, short)
	replayAt(t, "Lua", replayLua, consul, short)
	replayAt(t, "nginx-upsync", replayUpsync, consul, remote)
	if r := askAsUpsync(t, c.Address(t, "g1"), "0"); r.status != 403 || !strings.Contains(r.body, "network address") {
		t.Errorf("HTTP/1.0 over loopback = %d %s, want 403, and advice", r.status, r.body)
	}
	var past []struct{ ModifyIndex int32 }
	short.ok(t, "GET /at/"+short.pastNow(t)+"/v1/kv/lua/a", "", &past)
}

// pastNow returns a time for /at/ that has all earlier writes.
func (s kvServer) pastNow(t *testing.T) string {
	t.Helper()
	at := strconv.FormatInt(time.Now().Unix()+1, 10)
	consultest.Await(t, "history has the time "+at, func() bool {
		return s.send(t, "GET /at/"+at+"/v1/kv/absent", "").status == http.StatusNotFound
	})
	return at
}

func TestAShortWaitIsNoError(t *testing.T) {
	tier.Verify(t)
	c := NewCluster(t, Options{Away: true, NodeEnv: trustAway, GatewayEnv: trustAway})
	paths := []string{"/v1/kv/waits/a?raw", "/v1/kv/waits/a?stale", "/v1/kv/waits/none?raw", "/v1/kv/waits/?recurse",
		"/v1/kv/waits/?keys&separator=/", "/v1/kv/none/?recurse"}
	consul, gateway := kvServer{addr: c.Consul.Addr}, kvServer{addr: c.Away(t, "g1")}
	for name, s := range map[string]kvServer{"Consul": consul, "a gateway": gateway, "a node": {addr: c.Away(t, "n1")}} {
		t.Run(name, func(t *testing.T) {
			s.ok(t, "PUT /v1/kv/waits/a", "first", nil)
			replayShortWaits(t, s, paths...)
		})
	}
	t.Run("other routes of a gateway", func(t *testing.T) {
		gateway.ok(t, "PUT /v1/kv/waits/a", "first", nil)
		past := "/at/" + gateway.pastNow(t) + "/v1/kv/waits/"
		replayShortWaits(t, gateway, "/as/m1/v1/kv/waits/a?raw", "/as/m1/v1/kv/waits/?recurse", past+"a?raw",
			past+"?recurse", "/v1/session/list?stale", "/v1/catalog/services?stale")
	})
}

// The client has no token, or one with few rights. The agent's default token and the gateway's see more.
func TestRemoteClientsSeeWhatConsulShowsTheirToken(t *testing.T) {
	t.Parallel()
	c := newGuarded(t, "auto", Options{Nodes: 1, Replicas: 1})
	const rules = appRules + `agent_prefix "" { policy = "read" } service "consul" { policy = "read" }`
	app, anonymous := c.Consul.Grant(rules).SecretID, "anonymous"
	if _, err := c.Consul.Client.Agent().UpdateDefaultACLToken(consultest.Root, nil); err != nil {
		t.Fatal(err)
	}
	gateway := kvServer{addr: c.Away(t, "g1")}
	agent := kvServer{addr: c.Consul.Addr}
	if r := agent.ok(t, "GET /v1/catalog/services", "", nil); !strings.Contains(r.body, "ringkv") {
		t.Fatalf("the agent's default token sees only %s", r.body)
	}
	paths := []string{"/v1/catalog/services", "/v1/catalog/datacenters", "/v1/status/peers", "/v1/agent/self"}
	for _, path := range paths {
		for _, tt := range []struct{ query, header, as string }{
			{"", "Accept: */*", anonymous},
			{"?token=", "X-Consul-Token: ", anonymous},
			{"?cached&stale", "Authorization: Bearer", anonymous},
			{"?index=1&wait=1ms", "Authorization: Basic YTpi", anonymous},
			{"", "Connection: X-Consul-Token", anonymous},
			{"", "X-Consul-Token: " + app, app},
			{"?token=" + app, "Accept: */*", app},
		} {
			got := gateway.send(t, "GET "+path+tt.query, "", tt.header)
			want := kvServer{c.Consul.Addr, tt.as}.send(t, "GET "+path, "")
			if tt.as == anonymous { // Consul sends this header only because the test has to name the token
				want.header.Del(filteredHeader)
			}
			isTrimmed := path == "/v1/agent/self" && want.status == http.StatusOK && len(got.body) < 100
			sameBody := got.body == want.body || isTrimmed
			if got.status != want.status || !sameBody || got.header.Get(filteredHeader) != want.header.Get(filteredHeader) {
				t.Errorf("%s%s with %q = %.300v, want %.300v", path, tt.query, tt.header, got, want)
			}
		}
		c.expect(t, gateway.addr, question{"X-Consul-Token: unknown", "GET " + path, 403})
	}
	// Consul either refuses a blank token, or falls back on the header.
	if r := gateway.send(t, "GET /v1/catalog/services?token=%20", ""); r.status != 403 && r.body != "{}" {
		t.Errorf("a blank token gets %d %s", r.status, r.body)
	}
	replayAt(t, "start-ups", replayStartups, namedServer{"Consul", kvServer{c.Consul.Addr, app}},
		namedServer{"a remote gateway", kvServer{gateway.addr, app}})
}

// Spring has its defaults, and three of its four folders are absent.
func TestSpringSeesAChange(t *testing.T) {
	tier.Verify(t)
	c := NewCluster(t, Options{Away: true, GatewayEnv: trustAway})
	for i, s := range []namedServer{{"Consul", kvServer{addr: c.Consul.Addr}},
		{"a local gateway", kvServer{addr: c.Address(t, "g1")}}, {"a remote gateway", kvServer{addr: c.Away(t, "g1")}}} {
		t.Run(s.name, func(t *testing.T) { replaySpring(t, s.kvServer, replay.SpringFolders[i+1]+"colour") })
	}
}

func replaySpring(t *testing.T, s kvServer, key string) {
	s.ok(t, "DELETE /v1/kv/config/?recurse", "", nil)
	s.ok(t, "PUT /v1/kv/"+key, "first", nil)
	app := replay.Spring{Client: http.DefaultClient, URL: "http://" + s.addr}
	if err := app.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	// The application takes a while to start, and some other key is written meanwhile. Otherwise its first round would
	// take a minute, with Consul and with ringkv.
	s.ok(t, "PUT /v1/kv/other", key, nil)
	time.Sleep(7 * time.Second)

	ctx, stop := context.WithCancel(t.Context())
	refreshed := make(chan string, 100)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer stop()
	watching.Go(func() {
		if err := app.Watch(ctx, func(values map[string]string) { refreshed <- values[key] }); err != nil {
			t.Error(err)
		}
	})
	for i := range 4 { // each change comes right after the last, so that it has to wait for a whole round
		began := time.Now()
		s.ok(t, "PUT /v1/kv/"+key, strconv.Itoa(i), nil)
		select {
		case value := <-refreshed:
			t.Logf("Spring has change %d after %v", i, time.Since(began).Round(time.Millisecond))
			if value != strconv.Itoa(i) {
				t.Fatalf("Spring has %q, want %d", value, i)
			}
		case <-time.After(tier.Limit(2*time.Second, 45*time.Second)): // an absent folder would take 55 seconds
			t.Fatalf("Spring hasn't seen change %d after %v", i, time.Since(began))
		}
	}
}
