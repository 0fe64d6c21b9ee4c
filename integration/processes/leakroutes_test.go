//go:build integration && linux

package processes

import (
	"cmp"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ringkv/hashring/protocol/record"
)

// This file has an entry for each route of gateways and nodes. A new route needs one here.

// A routeEntry is one way to use a route. It is sent to the gateway and to a node, if they have the route, and a GET is
// also sent as HEAD.
type routeEntry struct {
	// request is "METHOD /path?query | header | body". spell explains the placeholders for names, and leakTest.fill the
	// others.
	request string
	// With full rights, the request for the name proof succeeds, and its response has shows, which is
	// usually a marker.
	proof, shows string
	// status is that of the proof, if it isn't 200.
	status int
	// route is the method and label in the metrics, if the request doesn't begin with them.
	route string
	// only is "gateway" or "node" if the other has a different route of that name.
	only string

	// filters says that a request for a denied key may succeed, and leaves the key out.
	filters bool
	// pages says that the name is the position after which a page of app/ begins.
	pages bool
	// forOperators adds the token of an operator.
	forOperators bool
	// forPeers says that no token opens the route. The proof comes from a trusted address.
	forPeers bool
}

// pastQuery has the parameters that /past/ requires, for the whole history.
const pastQuery = "&after_version=0000000000000000-0000000000000000&from={start}" +
	"&ceiling=0000000000000000-0000000000000000" +
	"&to=ffffffffffffffff-0000000000000000&values=true&largest=9999&placement=0"

// readEntries change nothing.
var readEntries = []routeEntry{
	{request: "GET /kv/{name}", proof: deniedKey, shows: markerValue},
	{request: "GET /kv/{name}?raw&stale", proof: deniedKey, shows: markerValue},
	{request: "GET /kv/{name} | If-None-Match: *", proof: deniedKey, status: 304},
	{request: "GET /local/{name}", proof: deniedKey, shows: markerValue},
	{request: "GET /list/{name}", proof: "app/", shows: markerFolder},
	{request: "GET /list/{name}?recursive&values", proof: "app/", shows: markerValue},
	{request: "GET /list/app/?recursive&limit=1&after={query}", proof: "app/open", shows: markerKey, pages: true},
	{request: "GET /list/?limit=1&after={query}", proof: "app/"},
	{request: "GET /list/.ringkv/?recursive&limit=1&after={query}", proof: record.ReservedPrefix},

	{request: `POST /apply/{path}?no-other-keys | | {"keys":[{"key":"app/absent","check":true}]}`, proof: "app/",
		status: 412, shows: markerKey},
	// Each key is later than up_to, so all stay.
	{request: `POST /apply/{path}?recurse | | {"up_to":"0000000000000001-0000000000000000"}`, proof: "app/", shows: markerKey},

	{request: "GET /export?key={query}", proof: deniedKey, shows: markerValue},
	{request: "GET /export?locks&prefix={query}", proof: "app/", shows: markerValue},
	{request: "GET /export?prefix=app/&after={query}", proof: "app/open", shows: markerValue, pages: true},
	{request: "GET /export?prefix=pub/&key={query}", proof: deniedKey, shows: markerValue},
	{request: "GET /du?prefix={query}", proof: "app/", shows: markerFolder},
	{request: "GET /du?prefix=app/&after={query}", proof: "app/", shows: markerFolder, pages: true},
	{request: "GET /cut"},
	{request: `POST /room | | {"17":{"memory":240,"disk":300}}`},
	{request: `POST /history-room | | {"17":{"replaced":300,"written":200}}`},

	{request: "GET /v1/kv/{path}", proof: deniedKey, shows: markerValue},
	{request: "GET /v1/kv/{path}?raw&index=1&wait=1ms", proof: deniedKey, shows: markerValue},
	{request: "GET /v1/kv/{path}?recurse", proof: "app/", shows: markerValue},
	{request: "GET /v1/kv/{path}?keys&separator=/&index=1&wait=1ms", proof: "app/", shows: markerFolder},
	{request: "GET /v1/kv/{path}?keys&per_page=1", proof: "app/secret/", shows: markerKey},
	{request: "GET /v1/kv/app/?recurse&per_page=1&next_token={base64}", proof: "app/open", shows: markerValue,
		pages: true},
	{request: "GET /v1/kv/?keys&per_page=1&next_token={base64}", only: "gateway", proof: "old/shared/",
		shows: markerInConsul},
	{request: "GET /v1/kv?recurse", status: 307},
	{request: "OPTIONS /v1/kv/{path}", route: "any /v1/kv", proof: "app/"},
	{request: `PUT /v1/txn | | [{"KV":{"Verb":"get","Key":{json}}}]`, proof: deniedKey, shows: markerValue,
		filters: true},
	{request: `PUT /v1/txn | | [{"KV":{"Verb":"get-or-empty","Key":{json}}},{"KV":{"Verb":"get","Key":"pub/a"}}]`,
		proof: deniedKey, shows: markerValue, filters: true},
	{request: `PUT /v1/txn | | [{"KV":{"Verb":"get-tree","Key":{json}}}]`, proof: "app/", shows: markerValue},
	{request: `PUT /v1/txn | | [{"KV":{"Verb":"check-not-exists","Key":{json}}}]`, proof: "app/secret/none"},
	{request: "OPTIONS /v1/txn", route: "any /v1/txn"},
	{request: "GET /v1/txn", status: 405},
	{request: "DELETE /v1/txn", status: 405},

	{request: "GET /watch/{name}?once&snapshot", proof: "app/", shows: markerValue},
	{request: "GET /watch/{name}?once&paged", proof: "app/", shows: markerValue},
	{request: "GET /watch/{name}?once&single", proof: deniedKey, shows: markerValue},
	{request: "GET /watch/{name}?once&cursor={cursor}", proof: "app/", shows: markerValue},
	{request: "GET /log/{name}?values=9999", proof: deniedKey, shows: markerValue},
	{request: "GET /log/" + deniedFolder, route: "GET /log", shows: markerReason},
	{request: "GET /log/{name}?values=9999&changed&since={start}", proof: "app/", shows: markerDeleted},
	{request: "GET /log/{name}?values=9999&changed&first-and-last&since={start}", proof: "app/", shows: markerDeleted},
	{request: "GET /past/?most=99&key={query}" + pastQuery, proof: deniedKey, shows: markerValue},
	{request: "GET /past/?most=99&prefix=pub/&key={query}" + pastQuery, proof: deniedKey, shows: markerValue},
	{request: "GET /past/?most=99&binary=1&prefix={query}" + pastQuery, proof: "app/secret/", shows: markerValue},
	// The names in the body don't narrow a token's query.
	{request: "POST /past/?most=99&prefix={query}" + pastQuery + ` | | ["absent"]`, proof: "app/secret/", shows: markerValue},
	{request: "GET /past/?most=99999" + pastQuery, shows: markerKey}, // records must not make it fail
	{request: "GET /past/?most=1&prefix={query}" + pastQuery, proof: "app/secret/", shows: markerKey},
	{request: "GET /past/?most=1&after={query}" + pastQuery, proof: "app/secret/", shows: markerKey},
	{request: "GET /past/?most=99&prefix=app/&after={query}" + pastQuery, proof: "app/secret/", shows: markerKey,
		pages: true},

	{request: "GET /at/{time}/kv/{name}", proof: deniedKey, shows: markerValue},
	{request: "GET /at/{time}/export?key={query}", proof: deniedKey, shows: markerValue},
	{request: "GET /at/{time}/export?prefix={query}", proof: "app/", shows: markerValue},
	{request: "GET /at/{time}/export?prefix=app/&after={query}", proof: "app/open", shows: markerValue, pages: true},
	{request: "GET /at/{time}/v1/kv/{path}", proof: deniedKey, shows: markerValue},
	{request: "GET /at/{time}/v1/kv/{path}?recurse", proof: "app/", shows: markerValue},
	{request: "GET /at/{time}/v1/kv/app/?keys&per_page=1&next_token={base64}", proof: "app/open", shows: markerKey,
		pages: true},
	{request: "OPTIONS /at/{time}/v1/kv/{path}", route: "any /at/TIME/v1/kv", proof: "app/"},
	{request: "PUT /at/{time}/v1/kv/" + deniedKey + " | | changed", status: 405},
	{request: "DELETE /at/{time}/v1/kv/" + deniedKey, status: 405},
	{request: `PUT /at/{time}/v1/txn | | [{"KV":{"Verb":"get-tree","Key":""}}]`, route: "any /at/TIME/v1",
		status: 501},

	{request: "GET /rollouts", shows: markerFolder},
	{request: "GET /ended-rollouts", shows: markerFolder},
	{request: "GET /ended-rollouts", shows: markerReason},
	{request: "GET /as/m1/v1/kv/{path}", route: "GET /v1/kv", only: "gateway", proof: deniedKey, shows: markerValue},
	{request: "GET /as/m1/v1/kv/{path}?recurse&index=1&wait=1ms", route: "GET /v1/kv", only: "gateway", proof: "app/",
		shows: markerPlanned},
	{request: "GET /as/m1/v1/kv/{path}?keys&separator=/&per_page=9", route: "GET /v1/kv", only: "gateway",
		proof: deniedFolder, shows: markerPlanned},
	{request: "GET /as/m1/kv/{name}", route: "GET /kv", only: "gateway", proof: deniedFolder + markerPlanned},
	{request: "GET /as/m1/list/{name}?recursive&values", route: "GET /list", only: "gateway", proof: "app/", shows: markerPlanned},
	{request: "GET /as/m1/export?key={query}", route: "GET /export", only: "gateway", proof: deniedFolder + markerPlanned,
		shows: markerPlanned},
	{request: "GET /as/m1/export?prefix={query}", route: "GET /export", only: "gateway", proof: "app/", shows: markerPlanned},
	{request: "GET /as/m1/watch/{name}?once", route: "GET /watch", only: "gateway", proof: "app/", shows: markerPlanned},
	{request: "GET /as/m1/watch/{name}?once&single", route: "GET /watch", only: "gateway", proof: deniedFolder + markerPlanned,
		shows: markerPlanned},
	{request: "PUT /rollouts/{path}?id={rollout} | | {}", proof: deniedFolder},
	{request: "DELETE /rollouts/{path}", proof: deniedFolder, status: 409, shows: "all waves have passed"},
	{request: "POST /rollouts/{path}?dry-run | | " + rolloutPlan("app/secret/new"), proof: "app/secret/"},

	{request: "GET /mirrors", shows: "app/secret/"},
	{request: "GET /mirrors", shows: markerCursor},
	{request: "GET /mirrors/{path}?range=.&expires-after=0&max-bytes=99999", proof: deniedFolder},
	{request: "POST /mirrors/{path}?dry-run | | " + firstStep(deniedFolder, ""), proof: deniedFolder},

	{request: "GET /locks?prefix={query}", only: "gateway", proof: "app/", shows: markerLock},
	{request: "GET /locks?prefix={query}", only: "node", proof: "app/", shows: markerLock, forPeers: true},
	{request: "GET /history-shortage", shows: `"short"`, forPeers: true},
	{request: "GET /history-capacity", shows: `"limit_bytes"`, forPeers: true},
	{request: "GET /usage?generation=0&prefix={query}", proof: "app/", forPeers: true},
	{request: "GET /readers?key={query}", proof: deniedKey, shows: `"client"`},
	{request: "GET /readers?here=true&key={query}", proof: deniedKey, shows: `"client"`},
	{request: "GET /top", shows: markerKey},
	{request: "GET /top?here", shows: markerKey},
	{request: "GET /cluster", shows: markerLock},
	{request: "GET /cluster", shows: markerAdopted},
	{request: "GET /", route: "any /", shows: markerLock},
	{request: "GET /sessions/seen?session={session}"},
	{request: "GET /ring/owners?key={query}", proof: "app/"},
	{request: "GET /folders", shows: markerLostWrite, forOperators: true},
	{request: "POST /folders?plan&to=ringkv&folder={query}", proof: "old/shared/", forOperators: true},
	{request: "POST /folders?plan&obstacles&to=ringkv&folder={query}", proof: "old/", forOperators: true},
	{request: "POST /folders?plan&obstacles&to=consul&folder={query}", proof: "old/adopted/", shows: markerLostWrite,
		forOperators: true},
	{request: "POST /folders/finish?plan&folder={query}", proof: "old/adopted/", shows: markerLostWrite,
		forOperators: true},

	{request: "GET /v1/session/list", route: "any consul"},
	{request: "GET /v1/catalog/services", route: "any consul"},
	{request: "GET /v1/catalog/datacenters", route: "any consul"},
	{request: "GET /v1/status/peers", route: "any consul"},
	{request: "GET //v1/kv/{path}?recurse", route: "any consul", proof: "app/", status: 307},
	{request: "GET /v1/%6Bv/{path}?recurse", route: "any consul", proof: "old/", status: 400},
	{request: "GET / | Accept: text/html", route: "any page"},
	{request: "GET /page/main.js", route: "GET /page"},
	{request: "GET /nothing/{name}", route: "any none", proof: "app/", status: 404},
	{request: "GET /debug/pprof/goroutine?debug=1", route: "GET /debug/pprof", forOperators: true},
	{request: "OPTIONS /", route: "any /readyz"},
	{request: "GET /wire", status: 426}, // it is for the protocol of nodes and gateways
	{request: "GET /health-check"},
	{request: "GET /in-sync"},
	{request: "GET /livez"},
	{request: "GET /members"},
	{request: "GET /metrics"},
	{request: "GET /move"},
	{request: "GET /openapi.json"},
	{request: "GET /placement"},
	{request: "GET /readyz"},
	{request: "GET /ring"},
	{request: "GET /status"},
	{request: "GET /traffic"},
}

// writeEntries change the keys that a token may write. Before each proof, scratchKey gets a value.
var writeEntries = []routeEntry{
	{request: "PUT /kv/{name} | | changed", proof: scratchKey},
	{request: "PUT /kv/{name} | If-None-Match: * | changed", proof: scratchKey, status: 412},
	{request: "DELETE /kv/{name}", proof: scratchKey},
	{request: "PUT /v1/kv/{path} | | changed", proof: scratchKey},
	{request: "PUT /v1/kv/{path}?release={session} | | changed", proof: scratchKey},
	{request: "DELETE /v1/kv/{path}", proof: scratchKey},
	{request: "DELETE /v1/kv/{path}?recurse", proof: scratchKey},
	{request: `PUT /v1/txn | | [{"KV":{"Verb":"set","Key":"pub/b"}},{"KV":{"Verb":"set","Key":{json}}}]`,
		proof: scratchKey},
	{request: `PUT /v1/txn | | [{"KV":{"Verb":"delete-tree","Key":{json}}}]`, proof: scratchKey},
	{request: `POST /import?replace&include-locked | | {"key":{json},"value":"changed"}`,
		proof: scratchKey},
	{request: `POST /import?compare | | [{"key":{json},"value":"YQ=="}]`, proof: scratchKey},
	{request: `POST /import/dry-run?compare&need | | {"key":{json},"value":"changed"}`, proof: scratchKey},
	{request: `POST /apply/ | | {"keys":[{"key":{json},"version":"{version}","value":"changed"}]}`, proof: scratchKey},
	{request: `POST /apply/ | | {"keys":[{"key":{json},"version":"{version}","check":true}]}`, proof: scratchKey},
	{request: `POST /apply/?batch | | {"keys":[{"key":{json},"version":"{version}","value":"changed"}]}`, proof: scratchKey},
	{request: `POST /apply/?batch | | {"keys":[{"key":{json},"version":"{version}","check":true}]}`, proof: scratchKey},
	{request: `POST /apply/{path}?dry-run | | {"keys":[{"key":"` + deniedKey + `","delete":true}]}`, proof: "app/"},
	{request: `POST /syntax/{name} | | {"value":"{"}`, proof: scratchKey},
	{request: "POST /undo/{name}?to={start} | If-Match: *", proof: scratchKey},
	{request: `POST /undo/?batch&to={start} | | {"keys":[{"key":{json},"version":"{version}"}]}`, proof: scratchKey},
	{request: `POST /undo/?to={start} | | {"keys":[{"key":{json},"version":"{version}"}]}`, proof: scratchKey},
	// The proof is at a key that only Consul has, so it erases nothing that other entries need. TestErase has the tokens of
	// operators.
	{request: "POST /erase/{name}", proof: consulsKey, shows: `"success":true`},
	{request: `POST /erase-values | | {"key":{json},"up_to":"{start}"}`, proof: scratchKey, shows: `"rewritten"`,
		forPeers: true},
	{request: "DELETE /folders/consul-keys"},
	{request: "POST /open"},
	{request: `PUT /folders/restored | | {"format":1,"folders":{}}`},
}

// lastEntries take the cluster apart in this order, each at the node that its field only names. An operator's token
// proves them, after the other tokens have been refused.
var lastEntries = []routeEntry{
	{request: "POST /stop-now", only: "n4", status: 409}, // the node wasn't told to stop
	{request: "GET /leave", only: "n4"},
	{request: "POST /leave", only: "n4", status: 202},
	{request: "POST /destroy", only: "n3", status: 202},
	{request: "GET /lost?node=n3", only: "n1"},
	{request: "POST /lost?node=n3", only: "n1", status: 202},
	{request: "GET /destroy", only: "n2", status: 202},
}

// label returns the entry's route as the metrics name it, such as "GET /at/TIME/kv".
func (e routeEntry) label() string {
	words := strings.Fields(strings.Replace(e.request, "{time}", "TIME", 1))
	path := words[1][:strings.IndexAny(words[1]+"?", "?{")]
	for _, keys := range []string{"/kv", "/list"} { // the request may name a folder or key
		if route, _, found := strings.Cut(path, keys+"/"); found {
			path = route + keys
		}
	}
	return cmp.Or(e.route, words[0]+" "+strings.TrimSuffix(path, "/"))
}

// asHead returns the entry with the method HEAD, and whether it was a GET.
func (e routeEntry) asHead() (head routeEntry, ok bool) {
	target, ok := strings.CutPrefix(e.request, "GET ")
	e.request, e.route, e.shows = "HEAD "+target, strings.Replace(e.route, "GET ", "HEAD ", 1), ""
	return e, ok
}

var routeSeries = regexp.MustCompile(`ringkv_http_requests_total\{method="(\w+)",outcome="ok",route="([^"]*)"\}`)

// routesOf returns the routes of the gateway or node at addr. A router creates the metrics of a route when it is added,
// also below /at/. The exception is Router.Mount, whose calls are taken from the source in dir.
func (c *Cluster) routesOf(t *testing.T, addr, dir string) map[string]bool {
	t.Helper()
	routes := map[string]bool{}
	for _, m := range routeSeries.FindAllStringSubmatch(c.ask(t, addr, "", "GET /metrics").Text, -1) {
		routes[m[1]+" "+m[2]] = true
	}
	if !routes["GET /kv"] {
		t.Fatalf("the metrics of %s name only the routes %v", addr, routes)
	}
	mount := regexp.MustCompile(`\.Mount\((?:http\.Method|")(\w+)"?, "?([^",]+)`)
	if err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") {
			for _, m := range mount.FindAllStringSubmatch(string(read(t, path)), -1) {
				routes[strings.ToUpper(m[1])+" "+m[2]] = true
			}
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return routes
}
