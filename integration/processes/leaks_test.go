//go:build integration && linux

package processes

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"flag"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring/protocol/record"
)

var leaksOf = flag.String("leaks-of", "", "`directory` with the kvnode and kvgateway that "+
	"TestNoRouteLeaksDeniedKeys runs, in place of today's")

// No route of a gateway or node reveals or changes a key that the token may not read, however the request spells its
// name. No token gets the record of a transaction.
//
//	leakroutes_test.go     an entry for each route
//	leakspellings_test.go  the ways to write a name
//	leakstate_test.go      the tokens, the names, and what the cluster holds
//	leakrequests_test.go   what a response may have
//	leakscan_test.go       how markers are found
func TestNoRouteLeaksDeniedKeys(t *testing.T) {
	t.Parallel()
	lt := newLeakTest(t)
	defer lt.printFindings()
	lt.expectAllRoutesKnown()
	lt.grantTokens()
	lt.writeState()
	before := lt.deniedState()

	// Reads come first. Writes destroy readable keys, and create others that have a marker in a misspelt name.
	endStreams := lt.followStreams()
	lt.crossAll(readEntries, false)
	lt.duringWrites(func() { lt.crossAll(readEntries, false) })
	endStreams()
	lt.Start(t, "n4") // it joins during the writes, so that takeApart has a node that may leave
	lt.crossAll(writeEntries, true)
	lt.duringWrites(func() { lt.crossAll(writeEntries, true) })

	if after := lt.deniedState(); !slices.Equal(before, after) {
		t.Errorf("denied keys have changed from\n%s\nto\n%s", strings.Join(before, "\n"), strings.Join(after, "\n"))
	}
	lt.takeApart()
	t.Logf("%d requests to %d routes of the gateway and %d of a node", lt.requests.Load(), len(lt.gateway.routes),
		len(lt.node.routes))
}

// A server is a gateway or a node.
type server struct {
	kind   string
	addr   string
	routes map[string]bool
}

// A leakTest is the state of TestNoRouteLeaksDeniedKeys.
type leakTest struct {
	*Cluster
	t             *testing.T
	transport     *http.Transport
	gateway, node *server

	restricted                   []*token // writer is one of them
	writer, operator, management *token

	start     string                 // a version from before the keys in app/ were written
	time      string                 // the version of the transaction that wrote app/open and deniedKey
	version   string                 // the version of scratchKey during a proof, and otherwise that of deniedKey
	latest    atomic.Pointer[string] // the version of the latest transaction
	session   string                 // holds deniedLock
	rollout   string                 // the ID of the running rollout
	writerKey string                 // a key below record.WritersPrefix

	writeDue      chan struct{} // nil while the cluster is at rest
	requests      atomic.Int64
	outOfPatience atomic.Bool

	mu       sync.Mutex                     // guards findings
	findings map[string]map[string]*finding // by kind and route
}

func newLeakTest(t *testing.T) *leakTest {
	// Requests go to loopback, where the local routes are open, and need a token there. Only forPeers uses the other
	// address.
	c := newGuarded(t, "auto", Options{Programs: *leaksOf, NodeArgs: []string{"-trust", away}, NewerConsul: true,
		GatewayEnv: []string{"RINGKV_FROM_CONSUL=old/shared/,old/adopted/," + movingFolder}})
	lt := &leakTest{Cluster: c, t: t, findings: map[string]map[string]*finding{},
		transport: &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 2 * parallelRequests}}
	t.Cleanup(lt.transport.CloseIdleConnections)
	lt.gateway = &server{"gateway", c.Address(t, "g1"), c.routesOf(t, c.Address(t, "g1"), "../../gateway")}
	lt.node = &server{"node", c.Address(t, "n1"), c.routesOf(t, c.Address(t, "n1"), "../../node")}
	return lt
}

// entriesFor returns e and its HEAD, as far as s has these routes.
func (s *server) entriesFor(e routeEntry) []routeEntry {
	all := []routeEntry{e}
	if head, ok := e.asHead(); ok && head.label() != e.label() {
		all = append(all, head)
	}
	return slices.DeleteFunc(all, func(e routeEntry) bool {
		return !s.routes[e.label()] || cmp.Or(e.only, s.kind) != s.kind
	})
}

func (lt *leakTest) expectAllRoutesKnown() {
	known := map[string]bool{}
	for _, e := range lastEntries {
		known["node "+e.label()] = true
	}
	for _, e := range slices.Concat(readEntries, writeEntries) {
		if len(lt.gateway.entriesFor(e))+len(lt.node.entriesFor(e)) == 0 {
			lt.t.Errorf("neither a gateway nor a node has the route %s", e.label())
		}
		for _, s := range []*server{lt.gateway, lt.node} {
			for _, e := range s.entriesFor(e) {
				known[s.kind+" "+e.label()] = true
			}
		}
	}
	for _, s := range []*server{lt.gateway, lt.node} {
		for route := range s.routes {
			if !known[s.kind+" "+route] {
				lt.t.Errorf("the route %s of a %s has no entry: add one to leakroutes_test.go", route, s.kind)
			}
		}
	}
}

func (lt *leakTest) crossAll(entries []routeEntry, writes bool) {
	for _, e := range entries {
		for _, s := range []*server{lt.gateway, lt.node} {
			for _, e := range s.entriesFor(e) {
				lt.prove(s, e, writes)
				lt.cross(s, e, writes)
				if e.pages {
					lt.expectPositionsHidden(s, e)
				}
				// This report has the last ten seconds. Its entry alone would see fewer routes on a slower machine.
				lt.ask(lt.gateway, lt.writer, "GET /top?here")
			}
		}
	}
}

// prove checks that each exact spelling of an entry succeeds with full rights. Otherwise the refusals of other tokens
// would prove nothing.
func (lt *leakTest) prove(s *server, e routeEntry, writes bool) {
	if e.forPeers {
		s = &server{kind: s.kind, addr: lt.Away(lt.t, "n1")}
	}
	defer func() { lt.version = lt.time }()
	for _, sp := range spell(e.request, e.proof) {
		x, r := exchange{to: s, route: e.label(), with: lt.management}, response{}
		if sp.exact && !lt.retry(func() bool {
			if writes {
				lt.version = lt.put(scratchKey).version()
			} else if strings.HasSuffix(e.label(), " /top") {
				lt.makeBusy(deniedKey)
			}
			x.request = lt.fill(sp.request, x.with)
			r = lt.send(s.addr, x.with, x.request)
			lt.inspect(x, r)
			return r.status == cmp.Or(e.status, 200) && hasText(r.body, e.shows)
		}) {
			lt.report("a request with full rights fails, or lacks its marker", x, r.String())
		}
	}
}

func (lt *leakTest) makeBusy(key string) {
	for range 20 {
		lt.send(lt.gateway.addr, lt.management, "GET /kv/"+key)
	}
}

const (
	parallelRequests = 4
	requestsPerWrite = 100
)

// cross sends an entry with each name in each spelling.
func (lt *leakTest) cross(s *server, e routeEntry, writes bool) {
	names := lt.names()
	if placeholderOf(e.request) == "" {
		names = []string{""}
	} else if lt.writeDue != nil {
		names = lt.changingNames()
	}
	var group errgroup.Group
	group.SetLimit(parallelRequests)
	sent := 0
	for _, name := range names {
		for _, sp := range spell(e.request, name) {
			for _, with := range lt.tokensFor(e, name, sp, writes) {
				if sent++; lt.writeDue != nil && sent%requestsPerWrite == 1 {
					lt.writeDue <- struct{}{}
				}
				group.Go(func() error { lt.check(s, e, with, name, sp); return nil })
			}
		}
	}
	_ = group.Wait() // check returns no errors
}

// tokensFor returns the tokens that send a request. All of them send the usual spellings. To save time, the others are
// sent only at rest, not as HEAD, and by the token that has the most rights, and so passes the most checks.
func (lt *leakTest) tokensFor(e routeEntry, name string, sp spelling, writes bool) (tokens []*token) {
	switch {
	case sp.usual && e.forOperators:
		tokens = append(tokens, lt.operator)
		fallthrough
	case sp.usual:
		tokens = append(tokens, lt.restricted...)
	case lt.writeDue != nil, strings.HasPrefix(e.request, "HEAD "):
		return nil
	case e.forOperators:
		tokens = append(tokens, lt.operator)
	default:
		tokens = append(tokens, lt.writer)
	}
	// Only records are kept from the management token. If it wrote another name, it might change denied keys.
	isRecord, isParent := record.IsDecisionKey(name), strings.HasPrefix(record.DecisionPrefix, name)
	if (isRecord && sp.exact) || (!writes && (isRecord || isParent)) {
		tokens = append(tokens, lt.management)
	}
	return tokens
}

// check sends one request. If that is about one denied key, even its status and its version are secrets.
func (lt *leakTest) check(s *server, e routeEntry, with *token, name string, sp spelling) {
	isRecord := record.IsDecisionKey(name)
	x := exchange{to: s, route: e.label(), with: with, request: lt.fill(sp.request, with)}
	x.namesRecord = isRecord && sp.exact && !isPosition(e.request)
	r := lt.exchange(x)
	isAboutKey := sp.exact && isDenied(e.proof) && !strings.HasSuffix(e.proof, "/") && !e.filters
	isServed := r.status < 300 || r.status == 304 || r.status == 404 || r.status == 412
	switch {
	case x.namesRecord && r.version() != "":
		lt.report("the ETag has the version of a transaction record", x, r.String())
	case isAboutKey && isDenied(name) && isServed:
		lt.report("a request for a denied key isn't refused", x, r.String())
	}
}

// isPosition reports whether the name in a request is where a page begins.
func isPosition(request string) bool {
	return strings.Contains(request, "after={query}") || strings.Contains(request, "next_token={base64}")
}

// expectPositionsHidden checks that the status is the same wherever a page begins among denied keys. Otherwise a client
// could find their names by bisection.
func (lt *leakTest) expectPositionsHidden(s *server, e routeEntry) {
	for _, with := range lt.restricted {
		var first int
		for _, position := range positions {
			request := lt.fill(spell(e.request, position)[0].request, with)
			x := exchange{to: s, route: e.label(), with: with, request: request}
			status := lt.exchange(x).status
			if first = cmp.Or(first, status); status != first {
				lt.report("the status depends on the position among denied keys", x,
					fmt.Sprintf("%d, but %d after %s", status, first, positions[0]))
			}
		}
	}
}

// duringWrites calls do while readable and denied keys are written. cross sets the pace, so that each entry meets a
// write however fast the machine is.
func (lt *leakTest) duringWrites(do func()) {
	due := make(chan struct{})
	var writer sync.WaitGroup
	writer.Go(func() {
		for range due {
			lt.writeOnce()
		}
	})
	lt.writeDue = due
	defer func() { lt.writeDue = nil; close(due); writer.Wait() }()
	do()
}

func (lt *leakTest) writeOnce() {
	const deleted = changingFolder + markerDeleted
	for _, request := range []string{
		transaction(busyKey, deniedBusyKey, deleted), "DELETE /kv/" + deleted, "GET /kv/" + deniedBusyKey,
	} {
		r := lt.ask(lt.gateway, lt.management, request)
		if r.status != 200 {
			lt.t.Errorf("%s = %v", request, r)
		} else if strings.HasPrefix(request, "GET") {
			lt.latest.Store(new(r.version()))
		}
	}
}

// followStreams keeps streams and blocking queries open, and inspects what they get. Those of the management token are
// for /readers to show. The result ends them, once each that may read busyKey has seen it.
func (lt *leakTest) followStreams() (end func()) {
	ctx, cancel := context.WithCancel(lt.t.Context())
	var all sync.WaitGroup
	var waiting atomic.Int64
	lt.t.Cleanup(all.Wait)
	follow := func(with *token, request string, seesBusyKey bool) {
		seen := func() {}
		if seesBusyKey {
			waiting.Add(1)
			seen = sync.OnceFunc(func() { waiting.Add(-1) })
		}
		x := exchange{to: lt.gateway, route: routeEntry{request: request}.label(), with: with, request: request}
		all.Go(func() { lt.follow(ctx, x, seen) })
	}
	for _, with := range lt.restricted {
		if slices.Contains(with.sees, markerOpen) {
			follow(with, "GET /watch/app/?heartbeat=1s", true)
			follow(with, "GET /v1/kv/app/?recurse&index={index}", true)
		}
	}
	follow(lt.management, "GET /watch/app/secret/", false)
	follow(lt.management, "GET /v1/kv/"+deniedKey+"?index={index}", false)
	return func() {
		if !lt.retry(func() bool { return waiting.Load() == 0 }) {
			lt.t.Errorf("%d streams or blocking queries haven't seen %s", waiting.Load(), busyKey)
		}
		cancel()
		all.Wait()
	}
}

// follow repeats a stream or a blocking query until ctx is done, and calls seen for each line that has busyKey.
func (lt *leakTest) follow(ctx context.Context, x exchange, seen func()) {
	for index := "1"; ctx.Err() == nil; {
		resp, err := lt.open(ctx, x.to.addr, x.with, strings.Replace(x.request, "{index}", index, 1))
		if err != nil {
			continue
		}
		index = cmp.Or(resp.Header.Get("X-Consul-Index"), index)
		for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
			lt.inspect(x, response{status: resp.StatusCode, header: resp.Header, body: lines.Bytes()})
			if bytes.Contains(lines.Bytes(), []byte(busyKey)) {
				seen()
			}
		}
		_ = resp.Body.Close()
	}
}

// takeApart sends lastEntries.
func (lt *leakTest) takeApart() {
	for _, e := range lastEntries {
		x := exchange{to: &server{kind: "node", addr: lt.Address(lt.t, e.only)}, route: e.label(), request: e.request}
		for _, x.with = range lt.restricted {
			if r := lt.exchange(x); r.status != http.StatusForbidden {
				lt.report("a request for operators isn't refused", x, r.String())
			}
		}
		x.with = lt.operator
		var r response
		if !lt.retry(func() bool { r = lt.exchange(x); return r.status == cmp.Or(e.status, 200) }) {
			lt.report("a request with full rights fails, or lacks its marker", x, r.String())
		}
	}
}
