package fakeconsul_test

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/aymanbagabas/go-udiff"

	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/fakeconsul"
)

// contract is the table of requests. Both servers keep their data from one part to the next.
var contract = []struct {
	name string
	run  func(*transcript)
	// racy says that Consul orders the part's writes by chance, so the order of their indexes isn't compared.
	racy bool
}{
	{name: "agent", run: agentRequests, racy: true},
	{name: "keys", run: keyRequests},
	{name: "transactions", run: txnRequests},
	{name: "sessions", run: sessionRequests},
	{name: "locks", run: lockRequests},
	{name: "services", run: serviceRequests},
	{name: "filters", run: filterRequests},
	{name: "checks", run: checkRequests},
	{name: "blocking queries", run: blockingRequests},
	{name: "HTTP checks", run: httpCheckRequests, racy: true},
}

// TestContract sends the same requests to a real Consul and to the stand-in, and compares the responses.
func TestContract(t *testing.T) {
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, err := strconv.Atoi(r.URL.Path[1:])
		if err != nil {
			<-r.Context().Done()
			return
		}
		w.WriteHeader(status)
		fmt.Fprintf(w, "asked by %s for %s", r.UserAgent(), r.Header.Get("Accept"))
	}))
	t.Cleanup(web.Close)
	agent := consultest.Start(t)
	standIn := httptest.NewServer(fakeconsul.New(t, new(net.Dialer).DialContext))
	t.Cleanup(standIn.Close)
	client := standIn.Client()
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

	for _, part := range contract {
		t.Run(part.name, func(t *testing.T) {
			run := func(url string) string {
				tr := &transcript{t: t, client: client, url: url, variables: map[string]string{"$web": web.URL}}
				// An agent that has just started still updates its node, which moves the index of every service.
				tr.await("GET /v1/catalog/nodes", "lan_ipv4")
				tr.await("GET /v1/health/node/consul", "serfHealth")
				part.run(tr)
				return tr.normalized(!part.racy)
			}
			want, got := run("http://"+agent.Addr), run(standIn.URL)
			if got != want {
				t.Errorf("the responses differ:\n%s", udiff.Unified("Consul", "fakeconsul", want, got))
			}
		})
	}
}

// The recording has the stand-in's responses at acfa3fe3, the last commit that was compared with Consul 1.22.3.
func TestContractWhereVersionsDiffer(t *testing.T) {
	want, err := os.ReadFile("testdata/acfa3fe3.txt")
	if err != nil {
		t.Fatal(err)
	}
	standIn := httptest.NewServer(fakeconsul.New(t, new(net.Dialer).DialContext))
	t.Cleanup(standIn.Close)
	client := standIn.Client()
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	compare := func(t *testing.T, name, url string) {
		tr := &transcript{t: t, client: client, url: url, variables: map[string]string{}}
		versionedRequests(tr)
		if got := tr.normalized(true); got != string(want) {
			t.Errorf("the responses differ:\n%s", udiff.Unified("recorded", name, string(want), got))
		}
	}
	compare(t, "fakeconsul", standIn.URL)
	t.Run("Consul", func(t *testing.T) {
		agent := consultest.Start(t)
		if !consultest.IsReference(t, agent.Client) {
			t.Skip("only Consul 1.22.0 to 1.22.3 responds as recorded")
		}
		compare(t, "Consul", "http://"+agent.Addr)
	})
}

// The tests would miss each request that a release of 1.14 redirects, if its build from source had a later router.
func TestConsul114HasTheRouterOfItsReleases(t *testing.T) {
	agent := consultest.Start(t)
	if consultest.AtLeast(t, agent.Client, 1, 15) {
		t.Skip("this is a later Consul")
	}
	client := &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	tr := &transcript{t: t, client: client, url: "http://" + agent.Addr}
	if got := tr.roundTrip("GET /v1/kv/a%2F%2Fb"); got.status != http.StatusMovedPermanently {
		t.Errorf("an escaped a//b gets %d, want a redirect", got.status)
	}
}

func agentRequests(tr *transcript) {
	tr.send(
		"GET /v1/agent/self",
		"GET /v1/status/leader",
		"GET /status",
		"GET /v1/acl/token/self",
		`POST /v1/internal/acl/authorize [{"Resource":"key","Segment":"a/","Access":"write-prefix"},
			{"Resource":"key","Segment":"","Access":"write-prefix"}]`,
		"GET /v1/catalog/nodes?stale",
		"GET /v1/catalog/datacenters?consistent",
		"GET /v1/health/node/consul",
		"GET /v1/health/node/other",
	)
}

func keyRequests(tr *transcript) {
	tr.send(
		"GET /v1/kv/a", "GET /v1/kv/?keys", "GET /v1/kv/?recurse", "GET /v1/kv/", "PUT /v1/kv/", "DELETE /v1/kv/",
		"PUT /v1/kv/a 1", "GET /v1/kv/a", "GET /v1/kv/a?raw",
		"PUT /v1/kv/a 1", "GET /v1/kv/a?consistent", // the same value keeps its index
		"PUT /v1/kv/a?flags=18446744073709551615 1", "GET /v1/kv/a?stale&dc=dc1&via=ringkv&token=any",
		"PUT /v1/kv/a?cas=$index 2", "PUT /v1/kv/a?cas=$index 3", "PUT /v1/kv/a?cas=0 4", "GET /v1/kv/a",
		"PUT /v1/kv/b?cas=1 1", "PUT /v1/kv/b?cas=0", "GET /v1/kv/b", "GET /v1/kv/b?raw",
		"DELETE /v1/kv/b?cas=0", "DELETE /v1/kv/b?cas=$index", "DELETE /v1/kv/b?cas=1", "GET /v1/kv/b",

		"PUT /v1/kv/f/ 0", "PUT /v1/kv/f/a 1", "PUT /v1/kv/f/g/a 2", "PUT /v1/kv/f/g/b 3", "PUT /v1/kv/fa 4",
		"GET /v1/kv/f/?recurse", "GET /v1/kv/f?recurse&raw", "GET /v1/kv/f?keys", "GET /v1/kv/f/?keys&separator=/",
		"GET /v1/kv/?keys&separator=/", "GET /v1/kv/f?keys&per_page=1", "GET /v1/kv/none/?keys", "GET /v1/kv/none/?recurse",
		"DELETE /v1/kv/f/a", "PUT /v1/kv/a 5", "DELETE /v1/kv/none", "GET /v1/kv/f/?keys", "GET /v1/kv/f/a",
		"DELETE /v1/kv/f/?recurse", "PUT /v1/kv/a 6", "GET /v1/kv/f/?keys", "GET /v1/kv/f/g/?keys",
		"DELETE /v1/kv/?recurse", "GET /v1/kv/?keys",

		"PUT /v1/kv/a?cas=x", "PUT /v1/kv/a?flags=-1",
		"GET /v1/kv/a?index=x", "GET /v1/kv/a?wait=x", "GET /v1/kv/a?stale&consistent", "GET /v1/kv/a?dc=dc2",
		"PUT /v1/kv/large "+strings.Repeat("x", 512<<10), "DELETE /v1/kv/large",
	)
}

// versionedRequests are those that versions of Consul answer differently.
func versionedRequests(tr *transcript) {
	for _, name := range []string{"n/a%20b", "n/%20", "n/%C3%A4%3F", "n//a", "n%2F%2Fb", "n%2F%2E%2Fc",
		"n%2F%2E%2E%2Fn%2Fd", "%2E%2E%2Fa", "n/a%2520b", "n/%252E%252E", "n/100%25"} {
		tr.send("PUT /v1/kv/" + name + " 1")
	}
	tr.send(txn(`"set","Key":"n//e"`), "GET /v1/kv/n%2F%2Fe", "GET /v1/kv/n/?keys")
	tr.send(
		"PUT /v1/kv/a?cas=0&acquire=x", "DELETE /v1/kv/a?cas=0&recurse",
		"PUT /v1/kv/large "+strings.Repeat("x", 512<<10+1),
		txn(`"set","Key":"t/a","Value":"`+strings.Repeat("x", 512<<10)+`"`),
		txn(`"get","Key":"t/none"`, `"set"`, `"shout","Key":"t/a"`),
	)
}

// txn returns the request for a transaction. Each operation is its JSON from the value of Verb on.
func txn(ops ...string) string {
	return `PUT /v1/txn [{"KV":{"Verb":` + strings.Join(ops, `}},{"KV":{"Verb":`) + `}}]`
}

func txnRequests(tr *transcript) {
	tr.send(
		txn(`"set","Key":"t/a","Value":"MQ==","Flags":7`, `"cas","Key":"t/b","Value":"Mg=="`, `"get","Key":"t/a"`),
		"GET /v1/kv/t/a",
		txn(`"get-tree","Key":"t/"`, `"get-or-empty","Key":"t/none"`, `"get-or-empty","Key":"t/b"`,
			`"check-index","Key":"t/a","Index":$index`, `"check-not-exists","Key":"t/none"`,
			`"check-session","Key":"t/a"`),
		txn(`"get-tree","Key":"none/"`),
		// Gateways ask about a token's permissions in this way.
		txn(`"check-index","Key":"t/a"`, `"check-index","Key":"t/none"`, `"check-not-exists","Key":"t/a"`),
		txn(`"set","Key":"t/c"`, `"cas","Key":"t/a"`, `"delete-cas","Key":"t/a","Index":1`, `"get","Key":"t/none"`,
			`"check-session","Key":"t/none"`, `"check-session","Key":"t/a","Session":"x"`, `"delete-tree","Key":"t/"`),
		"GET /v1/kv/t/?recurse",
		txn(`"cas","Key":"t/a","Index":$index`, `"delete-cas","Key":"t/b","Index":$index`, `"get-tree","Key":"t/"`),
		txn(`"delete","Key":"t/a"`, `"set","Key":"t/a"`, `"set","Key":"t/d/e"`, `"delete-tree","Key":"t/d/"`),
		"GET /v1/kv/t/?recurse",
		"PUT /v1/txn []",
		"PUT /v1/txn [x]",
		txn(strings.Fields(strings.Repeat(`"delete","Key":"t/a" `, 128))...),
		txn(strings.Fields(strings.Repeat(`"delete","Key":"t/a" `, 129))...),
	)
}

const noSession = "11111111-2222-3333-4444-555555555555"

func sessionRequests(tr *transcript) {
	tr.send("GET /v1/session/list")
	for _, body := range []string{
		``, `{"Name":"a","TTL":"1h","Behavior":"delete","LockDelay":"1500ms"}`, `{"LockDelay":2,"Checks":[]}`,
		`{"LockDelay":3000000000,"NodeChecks":[]}`, `{"LockDelay":"0s","TTL":"0s","Node":"consul"}`,
		`{"TTL":"9s"}`, `{"TTL":"25h"}`, `{"TTL":"x"}`, `{"Behavior":"x"}`, `{"Node":"other"}`, `{"Node":""}`,
		`{"Checks":["none"]}`, `{"LockDelay":"x"}`, `x`,
	} {
		tr.send("PUT /v1/session/create " + body)
	}
	tr.send(
		"GET /v1/session/list", "GET /v1/session/node/other", "GET /v1/session/info/$s1?consistent",
		"PUT /v1/session/renew/$s2", "PUT /v1/session/destroy/$s2", "GET /v1/session/node/consul",
	)
	for _, id := range []string{"$s2", "", "short", strings.Repeat("x", 36)} {
		tr.send("GET /v1/session/info/"+id, "PUT /v1/session/renew/"+id, "PUT /v1/session/destroy/"+id)
	}
}

func lockRequests(tr *transcript) {
	tr.send(
		`PUT /v1/session/create {"LockDelay":"1m"}`,
		`PUT /v1/session/create {"LockDelay":"0s","Behavior":"delete"}`,
		`PUT /v1/session/create`,
		"PUT /v1/kv/l/a?acquire=$s1 1", "PUT /v1/kv/l/a?acquire=$s1 2", "PUT /v1/kv/l/a?acquire=$s2 3",
		"GET /v1/kv/l/a",
		"PUT /v1/kv/l/a?release=$s2", "PUT /v1/kv/l/a?release=$s1&flags=1 4", "GET /v1/kv/l/a",
		"PUT /v1/kv/l/a?acquire=$s2", "GET /v1/kv/l/a", "PUT /v1/kv/l/a 5", "GET /v1/kv/l/a",
		"PUT /v1/kv/l/a?acquire=", "PUT /v1/kv/l/a?acquire="+noSession, "PUT /v1/kv/l/a?acquire=short",
		"PUT /v1/kv/l/a?release=", "PUT /v1/kv/l/none?release=$s1",
		txn(`"lock","Key":"l/b","Session":"$s1"`, `"check-session","Key":"l/b","Session":"$s1"`,
			`"lock","Key":"l/c","Session":"$s1"`, `"unlock","Key":"l/c","Session":"$s1"`),
		txn(`"lock","Key":"l/b","Session":"$s2"`, `"unlock","Key":"l/b","Session":"$s2"`, `"lock","Key":"l/b"`,
			`"lock","Key":"l/b","Session":"`+noSession+`"`),
		"PUT /v1/session/destroy/$s1", "PUT /v1/session/destroy/$s2", "GET /v1/kv/l/?recurse",
		"PUT /v1/kv/l/a?acquire=$s3", "PUT /v1/kv/l/b?acquire=$s3", // l/b has a lock delay
		"PUT /v1/kv/l/c?acquire=$s3",
		txn(`"get","Key":"l/none"`, `"lock","Key":"l/b","Session":"$s3"`),
	)
}

const register = "PUT /v1/agent/service/register "

func serviceRequests(tr *transcript) {
	const first = register + `{"ID":"web-1","Name":"web","Address":"10.0.0.1","Port":80,"Tags":["a","b"],
		"Meta":{"key":"k"},"Weights":{"Passing":3,"Warning":1},"Checks":[
		{"CheckID":"web-1:a","Name":"A","Notes":"notes","TTL":"1h","Status":"passing"},
		{"CheckID":"web-1:b","Name":"B","TTL":"1h","DeregisterCriticalServiceAfter":"1h"}]}`
	tr.send(
		first, "GET /v1/health/service/web", "GET /v1/health/service/none", "GET /v1/health/service/web?passing",
		`PUT /v1/agent/check/update/web-1:b {"Status":"passing","Output":"well"}`,
		first, "GET /v1/health/service/web?passing=1", // keeps the status and the indexes
		register+`{"ID":"web-2","Name":"web","Tags":["b"]}`, register+`{"Name":"db","Check":{"TTL":"1h"}}`,
		"GET /v1/agent/services", "GET /v1/agent/service/web-1", "GET /v1/agent/service/db", "GET /v1/agent/checks",
		"GET /v1/health/service/web?tag=b", "GET /v1/health/service/web?tag=A&tag=b",
		"GET /v1/health/service/web?tag=c",
		"GET /v1/catalog/service/web", "GET /v1/catalog/service/web?tag=a", "GET /v1/health/node/consul",
		register+`{"ID":"web-1","Name":"web","Port":81,"Tags":["a","b"]}`, // keeps the checks
		"GET /v1/health/service/web",
		"PUT /v1/agent/service/deregister/db", "PUT /v1/agent/service/deregister/web-1",
		"GET /v1/health/service/web", "GET /v1/health/service/db", "GET /v1/agent/checks",
		"PUT /v1/agent/service/deregister/db", "GET /v1/agent/service/db", register+"{}", register+"x",
	)
}

func filterRequests(tr *transcript) {
	tr.send(
		register+`{"ID":"f-1","Name":"f","Address":"f1","Port":1,"Meta":{"key":"k","trust":"none"},
			"Check":{"TTL":"1h"}}`,
		register+`{"ID":"f-2","Name":"f","Address":"f2","Port":2,"Meta":{"key":"l","trust":"acl"},
			"Check":{"TTL":"1h"}}`,
		register+`{"ID":"f-3","Name":"f"}`,
	)
	for _, query := range [][2]string{
		{"health/service/f", `"key" not in Service.Meta`},
		{"health/service/f", `Service.Meta.trust != none`},
		{"health/service/f", "Service.Meta.key != `k`"},
		{"health/service/f", `Service.Meta.key == "k" or Service.Meta.key == "m"`},
		{"health/service/f", `Checks.Status == critical and Node.Node == consul`},
		{"health/node/consul", `ServiceName == f`},
		{"catalog/service/f", `ServiceMeta.key == "l"`},
		{"catalog/nodes", `Address == "::1" or TaggedAddresses.lan_ipv4 == "::1" or TaggedAddresses.lan_ipv6 == "::1"`},
		{"catalog/nodes", `TaggedAddresses.lan_ipv4 == "127.0.0.1"`},
		{"agent/services", `Service == "f" and Address == "f2" and Port == 2`},
		{"agent/checks", `ServiceID == "f-1"`},
	} {
		tr.send("GET /v1/" + query[0] + "?filter=" + url.QueryEscape(query[1]))
	}
}

func checkRequests(tr *transcript) {
	const update, health = "PUT /v1/agent/check/update/", "GET /v1/health/service/c"
	tr.send(
		register+`{"Name":"c","Checks":[{"TTL":"1h"},{"TTL":"1h"}]}`,
		`PUT /v1/session/create {"ServiceChecks":[{"ID":"service:c:1"}]}`, // the check is critical
		update+`service:c:1 {"Status":"warning","Output":"a"}`, health,
		update+`service:c:1 {"Status":"warning","Output":"a"}`, health,
		update+`service:c:1 {"Status":"warning","Output":"b"}`, health,
		update+`service:c:2 {"Status":"passing","Output":"`+strings.Repeat("x", 5000)+`"}`, health,
		update+`service:c:2 {"Status":"x"}`, update+`none {"Status":"passing"}`,
		update+`serfHealth {"Status":"passing"}`,

		`PUT /v1/session/create {"ServiceChecks":[{"ID":"service:c:1"}]}`,
		`PUT /v1/session/create {"Checks":["service:c:2"]}`,
		"PUT /v1/kv/c?acquire=$s1", update+`service:c:1 {"Status":"critical"}`,
		"GET /v1/session/info/$s1", "GET /v1/kv/c", "GET /v1/session/info/$s2",
		"PUT /v1/agent/check/deregister/service:c:2", "GET /v1/session/info/$s2",
		"PUT /v1/agent/check/deregister/none",

		"PUT /v1/agent/service/maintenance/c?enable=true", health,
		update+`_service_maintenance:c {"Status":"passing"}`,
		"PUT /v1/agent/service/maintenance/c?enable=false", "PUT /v1/agent/service/maintenance/none?enable=true",
		`PUT /v1/agent/check/register {"Name":"disk","TTL":"1h","Notes":"of the node"}`, health,
		"PUT /v1/agent/check/deregister/disk", health,
		`PUT /v1/agent/check/register {"Name":"x","TTL":"1h","ServiceID":"none"}`, `PUT /v1/agent/check/register {}`,
	)
}

func blockingRequests(tr *transcript) {
	tr.wake("/v1/kv/w/a?consistent", "PUT /v1/kv/w/a 1")
	tr.wake("/v1/kv/w/a?stale", "PUT /v1/kv/w/a 2")
	tr.wake("/v1/kv/w/?recurse", "PUT /v1/kv/w/b 1")
	tr.wake("/v1/kv/w/?keys", "DELETE /v1/kv/w/b")
	tr.wake("/v1/kv/w/a?raw", "DELETE /v1/kv/w/?recurse")
	tr.send("GET /v1/kv/w/a?index=1", "GET /v1/kv/w/a?index=1000000&wait=20ms")
	tr.send("PUT /v1/session/create", "PUT /v1/session/create")
	tr.wake("/v1/session/info/$s1?consistent", "PUT /v1/session/destroy/$s1")
	tr.wake("/v1/session/list?stale", "PUT /v1/session/destroy/$s2")
	tr.send(register + `{"ID":"w-1","Name":"w","Tags":["a"],"Check":{"TTL":"1h"}}`)
	tr.wake("/v1/health/service/w?tag=a", `PUT /v1/agent/check/update/service:w-1 {"Status":"passing"}`)
	tr.wake("/v1/catalog/service/w?stale", register+`{"ID":"w-2","Name":"w"}`)
	tr.wake("/v1/health/service/w?consistent", "PUT /v1/agent/service/deregister/w-1")
}

func httpCheckRequests(tr *transcript) {
	tr.send(register + `{"Name":"h","Checks":[
		{"HTTP":"$web/200","Interval":"1s"}, {"HTTP":"$web/429","Interval":"1s"},
		{"HTTP":"$web/503","Interval":"1s","Status":"passing","FailuresBeforeCritical":1000},
		{"HTTP":"$web/hang","Interval":"1s","Timeout":"50ms"}, {"TTL":"100ms","Status":"passing"}]}`)
	for _, output := range []string{"200 OK", "429 Too", "503 Service", "/hang", "TTL expired"} {
		tr.await("GET /v1/health/service/h", output)
	}
	tr.send("GET /v1/health/service/h", `PUT /v1/agent/check/update/service:h:5 {"Status":"passing","Output":"well"}`)
	tr.await("GET /v1/health/service/h", "follows): well")
	tr.send("GET /v1/health/service/h", "PUT /v1/agent/service/deregister/h")
}
