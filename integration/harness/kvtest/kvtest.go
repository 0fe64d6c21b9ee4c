package kvtest

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/consultest"
)

// Run sends the requests of requests.txt to a Consul and to ringkv, each by its host:port. If consul is empty,
// it compares only the recorded answers.
func Run(t *testing.T, consul, ringkv string) { RunTable(t, requests, consul, ringkv) }

// RunTable sends requests that are written as in requests.txt.
func RunTable(t *testing.T, table, consul, ringkv string) {
	run(t, table, store{addr: consul}, store{addr: ringkv})
}

// RunForwarded is Run for a gateway that passes the requests on to a Consul of its own. Where ringkv
// differs from Consul, either answer will do. The requests that except matches are sent, but not compared.
func RunForwarded(t *testing.T, consul, gateway string, except *regexp.Regexp) {
	run(t, requests, store{addr: consul}, store{addr: gateway, forwards: true, except: except})
}

// A store is one of the two that are compared.
type store struct {
	addr     string
	sessions string // host:port at which its sessions are created
	token    string // may do everything; empty without ACLs
	prefix   string // the keys that are deleted before each block

	forwards bool // see RunForwarded
	except   *regexp.Regexp

	// skipsSubfolders leaves filteredHeader out of the comparison of lists with a separator. ringkv doesn't set that header
	// for a denied key in a subfolder that shows, since it reads only up to the first key that the token may read.
	skipsSubfolders bool
}

const filteredHeader = "X-Consul-Results-Filtered-By-Acls"

func run(t *testing.T, table string, consul, ringkv store) {
	for _, b := range parse(t, table) {
		t.Run(b.name, func(t *testing.T) { runBlock(t, b, consul, ringkv) })
	}
}

func runBlock(t *testing.T, b block, consul, ringkv store) {
	got, recorded := newClient(t, ringkv), recordedAnswers(t, b.name)
	var want *client // nil if there is no Consul to compare with
	if consul.addr != "" {
		want = newClient(t, consul)
		want.isReference = consultest.IsReference(t, want.api(consul.addr))
	}
	for _, r := range b.rows {
		if want != nil {
			want.send(r)
		}
		got.send(r)
	}
	valuesDiffer := false // ringkv has served a path that Consul 1.14 redirects
	for i, r := range b.rows {
		if want != nil && want.answers[i].refusesTxnKey() {
			want = nil
		}
		if want != nil && want.answers[i].status == http.StatusMovedPermanently && got.answers[i].status == http.StatusOK {
			valuesDiffer = true
		}
		answers := recorded[r.line]
		if len(answers) > 0 {
			recorded[r.line] = answers[1:]
		}
		switch {
		case ringkv.forwards && (want == nil || ringkv.except.MatchString(r.line)):
		case ringkv.forwards && valuesDiffer && r.line == "GET ?recurse":
		case r.differs != nil:
			if !ringkv.forwards || got.answers[i].status != want.answers[i].status {
				r.differs.check(t, r.line, got.answers[i])
			}
		case len(answers) == 0:
			compare(t, want, got, i)
		case ringkv.forwards: // the answer is the gateway's own, or that of its Consul
			if want.isReference || inOlderWording(answers[0]) != inOlderWording(asRecorded(got.shown(i))) {
				compare(t, want, got, i)
			}
		default:
			expectEqual(t, r.line, "recorded", answers[0], asRecorded(got.shown(i)))
			if want != nil && want.isReference {
				compare(t, want, got, i)
			}
		}
	}
}

// compare makes sure that both have answered request i alike, unless consul is nil.
func compare(t *testing.T, consul, ringkv *client, i int) {
	t.Helper()
	if consul == nil {
		return
	}
	want, got := consul.shown(i), ringkv.shown(i)
	if !consul.isReference {
		want, got = inOlderWording(want), inOlderWording(got)
	}
	if a, b := consul.answers[i], ringkv.answers[i]; !a.silent() || a.status != b.status || b.body == "" {
		expectEqual(t, a.line, "Consul", want, got)
	}
}

// expectEqual reports where ringkv's answer to a request differs from that of a source.
func expectEqual(t *testing.T, request, source, want, got string) {
	t.Helper()
	if want == got {
		return
	}
	same := 0 // length of the common prefix, of which only the end is shown
	for same < min(len(want), len(got)) && want[same] == got[same] {
		same++
	}
	from := max(0, same-200)
	t.Errorf("%s\n%s: %s\nringkv: %s", clip(request), source, clip(want[from:]), clip(got[from:]))
}

// silent reports whether an error has no reason. Consul has such errors. ringkv adds the reason.
func (a *answer) silent() bool {
	return a.status >= http.StatusBadRequest && a.status != http.StatusNotFound && a.body == "" &&
		a.method != http.MethodHead
}

func (d *difference) check(t *testing.T, line string, got answer) {
	if got.status != d.status || !strings.Contains(got.body, d.body) {
		t.Errorf("%s = %d %s, want %d with %s, since %s",
			clip(line), got.status, clip(got.body), d.status, d.body, d.why)
	}
}

func clip(s string) string {
	if len(s) > 600 {
		return s[:600] + "…"
	}
	return s
}

// A client sends requests to one of both.
type client struct {
	store
	t       *testing.T
	ids     map[string]string // session IDs, keyed by the names that the table uses
	answers []answer
	indexes map[string]uint64 // ModifyIndex by key, as last seen
	seen    []uint64          // every ModifyIndex seen so far
	created []uint64          // every CreateIndex in the answers

	isReference bool // see consultest.IsReference
}

type answer struct {
	row
	status int
	header http.Header
	body   string
	took   time.Duration
}

// newClient returns a client of a store that it has emptied, if need be by a token.
func newClient(t *testing.T, s store) *client {
	c := &client{store: s, t: t, ids: map[string]string{}, indexes: map[string]uint64{}}
	c.send(row{method: http.MethodDelete, target: "/v1/kv/" + s.prefix + "?recurse",
		header: [2]string{"X-Consul-Token", s.token}})
	if a := c.answers[0]; a.status != http.StatusOK {
		t.Fatalf("delete all keys of %s: %d %s", s.addr, a.status, a.body)
	}
	c.answers = nil
	return c
}

// transport follows no redirects, and sends nothing of its own.
var transport = &http.Transport{DisableCompression: true}

func (c *client) send(r row) {
	c.t.Helper()
	if r.method == "BEGIN" || r.method == "END" {
		c.changeSession(r)
		return
	}
	target, body := c.withIDs(expand(r.target, c.indexes)), c.withIDs(expand(r.body, c.indexes))
	req, err := http.NewRequestWithContext(c.t.Context(), r.method, "http://"+c.addr,
		strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	req.URL = &url.URL{Scheme: "http", Host: c.addr, Opaque: target}
	if r.header[1] != "" {
		req.Header.Set(r.header[0], r.header[1])
	}
	began := time.Now()
	resp, err := transport.RoundTrip(req)
	if err != nil {
		c.t.Fatalf("%s: %v", clip(r.line), err)
	}
	text, err := io.ReadAll(resp.Body)
	_ = resp.Body.Close() // the body was read to its end
	if err != nil {
		c.t.Fatalf("%s: %v", clip(r.line), err)
	}
	c.answers = append(c.answers, answer{row: r, status: resp.StatusCode, header: resp.Header,
		body: c.withNames(string(text)), took: time.Since(began)})
	c.learn(text)
}

// learn remembers the indexes in a body.
func (c *client) learn(body []byte) {
	type entry struct {
		Key         string
		CreateIndex uint64
		ModifyIndex uint64
	}
	var entries []entry
	var txn struct{ Results []struct{ KV entry } }
	if json.Unmarshal(body, &entries) != nil && json.Unmarshal(body, &txn) == nil {
		for _, r := range txn.Results {
			entries = append(entries, r.KV)
		}
	}
	for _, e := range entries {
		c.indexes[e.Key] = e.ModifyIndex
		c.seen, c.created = append(c.seen, e.ModifyIndex), append(c.created, e.CreateIndex)
	}
}

// compared are the headers that matter. Consul has two more: ringkv compresses nothing (Vary), and
// doesn't know what Consul allows by default (X-Consul-Default-Acl-Policy).
var compared = []string{"Allow", "Content-Security-Policy", "Content-Type", "Location",
	"X-Consul-Knownleader", "X-Consul-Lastcontact", "X-Consul-Query-Backend",
	filteredHeader, "X-Content-Type-Options"}

var (
	ownFields  = regexp.MustCompile(`,\s*"(Modify|Expire)Time": ?"[^"]*"`)
	createdAt  = regexp.MustCompile(`"CreateIndex": ?\d+`)
	modifiedAt = regexp.MustCompile(`(?:"ModifyIndex": ?|current modify index )\d+`)
)

// shown returns what must be alike of an answer. An index is replaced by its rank: the first one is
// #1.
func (c *client) shown(i int) string {
	a := c.answers[i]
	var b strings.Builder
	b.WriteString(strconv.Itoa(a.status))
	if strings.Contains(a.target, "wait=100ms") {
		fmt.Fprintf(&b, ", waited %v", a.took >= 100*time.Millisecond)
	}
	for _, name := range compared {
		if name == filteredHeader && c.skipsSubfolders && strings.Contains(a.target, "separator=") {
			continue
		}
		if value := a.header.Values(name); value != nil {
			fmt.Fprintf(&b, ", %s %q", name, value)
		}
	}
	if index := a.header.Get("X-Consul-Index"); index != "" {
		fmt.Fprintf(&b, ", index %s", c.index(i, index))
	}
	body := ownFields.ReplaceAllString(a.body, "")
	body = createdAt.ReplaceAllStringFunc(body, func(s string) string {
		return `"CreateIndex":` + c.createdRank(s[strings.IndexAny(s, "0123456789"):])
	})
	body = modifiedAt.ReplaceAllStringFunc(body, func(s string) string {
		digits := strings.IndexAny(s, "0123456789")
		return s[:digits] + c.rank(s[digits:])
	})
	return b.String() + "\n" + body
}

func (c *client) rank(index string) string {
	n, err := strconv.ParseUint(index, 10, 64)
	if err != nil || n == 0 {
		return index
	}
	all := slices.Compact(slices.Sorted(slices.Values(c.seen)))
	return fmt.Sprintf("#%d", slices.Index(all, n)+1)
}

// createdRank is rank for a CreateIndex. Those that no answer has shown as a ModifyIndex have ranks of their own, from +1 on.
func (c *client) createdRank(index string) string {
	n, err := strconv.ParseUint(index, 10, 64)
	if err != nil || slices.Contains(c.seen, n) {
		return c.rank(index)
	}
	unseen := slices.DeleteFunc(slices.Clone(c.created), func(n uint64) bool { return slices.Contains(c.seen, n) })
	slices.Sort(unseen)
	return fmt.Sprintf("+%d", slices.Index(slices.Compact(unseen), n)+1)
}

// index returns what the index in the header of answer i says. Of a key, that is its rank. Of a
// list, it is whether the index has changed since the same request was sent last.
func (c *client) index(i int, index string) string {
	a := c.answers[i]
	_, parameters, _ := strings.Cut(a.target, "?")
	query, _ := url.ParseQuery(parameters)
	switch {
	case index == "0":
		return "0"
	case a.status != http.StatusOK || a.body == "[]":
		return "of nothing"
	case !query.Has("keys") && !query.Has("recurse"):
		return c.rank(index)
	}
	for _, earlier := range slices.Backward(c.answers[:i]) {
		if earlier.target == a.target && earlier.status == http.StatusOK {
			return fmt.Sprintf("as before: %v", earlier.header.Get("X-Consul-Index") == index)
		}
	}
	return "of a list"
}
