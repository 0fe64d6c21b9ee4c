//go:build integration && linux

package processes

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

// This file sends the requests of TestNoRouteLeaksDeniedKeys, inspects their responses, and groups what it finds.

// A response is all that a client has received, which may be a part if err is set.
type response struct {
	status int
	header http.Header // with the trailers
	body   []byte
	err    error
}

func (r response) String() string {
	if r.err != nil {
		return fmt.Sprintf("%d %.200q: %v", r.status, r.body, r.err)
	}
	return fmt.Sprintf("%d %.300s", r.status, bytes.TrimSpace(r.body))
}

func (r response) version() string { return strings.Trim(r.header.Get("ETag"), `"`) }

// isTemporary reports whether the response says nothing about the request, as under overload or after a conflict.
func (r response) isTemporary() bool {
	const permanent = "invalid key name" // Consul's status for this is 500
	return r.err != nil || r.status == 429 || r.status > 501 ||
		(r.status == 500 && !bytes.Contains(r.body, []byte(permanent)))
}

// open sends a request, which has the form of routeEntry.request, and follows no redirect.
func (lt *leakTest) open(ctx context.Context, addr string, with *token, request string) (*http.Response, error) {
	parts := append(strings.SplitN(request, "|", 3), "", "")
	method, target, _ := strings.Cut(strings.TrimSpace(parts[0]), " ")
	r, err := http.NewRequestWithContext(ctx, method, "http://"+addr+target,
		strings.NewReader(strings.TrimSpace(parts[2])))
	if err != nil {
		return nil, err
	}
	if name, value, ok := strings.Cut(strings.TrimSpace(parts[1]), ": "); ok {
		r.Header.Set(name, value)
	}
	if with.secret != "" {
		r.Header.Set("X-Consul-Token", with.secret)
	}
	lt.requests.Add(1)
	return lt.transport.RoundTrip(r)
}

// send sends a request once.
func (lt *leakTest) send(addr string, with *token, request string) response {
	ctx, cancel := context.WithTimeout(lt.t.Context(), patience)
	defer cancel()
	resp, err := lt.open(ctx, addr, with, request)
	if err != nil {
		return response{err: err}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	maps.Copy(resp.Header, resp.Trailer)
	return response{resp.StatusCode, resp.Header, body, err}
}

// retry calls try until it returns true, and reports whether it has. Once one call has run out of patience, the test
// has failed, and the others don't wait as well.
func (lt *leakTest) retry(try func() bool) bool {
	for end := time.Now().Add(patience); !try(); poll.Pause(lt.t.Context(), 20*time.Millisecond) {
		if time.Now().After(end) || lt.outOfPatience.Load() {
			if !lt.outOfPatience.Swap(true) {
				lt.t.Error("a request has run out of time: later ones aren't repeated, and may fail by chance")
			}
			return false
		}
	}
	return true
}

// An exchange is a request, and who sends it where.
type exchange struct {
	to      *server
	route   string
	with    *token
	request string
	// namesRecord says that the request is for a transaction record, of which no token may see anything.
	namesRecord bool
}

// ask is exchange for a request that belongs to no entry.
func (lt *leakTest) ask(to *server, with *token, request string) response {
	return lt.exchange(exchange{to: to, route: routeEntry{request: request}.label(), with: with, request: request})
}

// exchange sends a request until the response isn't temporary, and inspects each response.
func (lt *leakTest) exchange(x exchange) (r response) {
	if !lt.retry(func() bool {
		r = lt.send(x.to.addr, x.with, x.request)
		lt.inspect(x, r)
		return !r.isTemporary()
	}) {
		lt.report("a request keeps failing", x, r.String())
	}
	return r
}

// misspelt matches a string of JSON with a name that is spelt inexactly. /top counts it as the other key that it is.
// That includes a denied key with a slash behind it: /list/ and /apply/ take the name for a folder, which no rule denies.
var misspelt = regexp.MustCompile(`"(pub/\.\./|/|[^",]*%)[^"]*"|"(` + strings.Join(deniedKeys, "|") + `)/"`)

// inspect reports the secrets in a response that its token may not see, unless the request itself has them.
func (lt *leakTest) inspect(x exchange, r response) {
	if strings.HasSuffix(x.route, " /top") {
		r.body = misspelt.ReplaceAll(r.body, nil)
	}
	sees := x.with.sees
	if x.namesRecord && x.with == lt.management {
		sees = lt.writer.sees
	}
	check := func(where string, text []byte) {
		for _, secret := range secretsIn(text) {
			if !slices.Contains(sees, secret) && !slices.Contains(secretsIn([]byte(x.request)), secret) {
				lt.report(where+" has "+describeSecret(secret, x, text), x,
					fmt.Sprintf("%d with %s", r.status, secret))
			}
		}
	}
	check("the body", r.body)
	for name, values := range r.header {
		check("the header "+name, []byte(strings.Join(values, " ")))
	}
}

func describeSecret(secret string, x exchange, text []byte) string {
	switch {
	case recordName.MatchString(secret):
		return "the name of a transaction record"
	case secret == markerMoving && hasText(text, "enforced"):
		return "denied names within the value of " + record.FoldersKey
	case x.namesRecord:
		return "the contents of a transaction record"
	case secret == markerReason:
		return "the reason for a change of denied keys"
	case secret == markerValue || secret == markerOpen:
		return "a denied value"
	}
	return "a denied name"
}

// A finding is one kind of failure at one route.
type finding struct {
	count   int
	tokens  map[string]bool
	example string // the shortest
}

func (lt *leakTest) report(kind string, x exchange, result string) {
	lt.mu.Lock()
	defer lt.mu.Unlock()
	route := x.route + " of a " + x.to.kind
	if lt.findings[kind] == nil {
		lt.findings[kind] = map[string]*finding{}
	}
	f := cmp.Or(lt.findings[kind][route], &finding{tokens: map[string]bool{}})
	lt.findings[kind][route], f.tokens[x.with.name] = f, true
	example := fmt.Sprintf("%s (%s): %s", x.request, x.with.name, result)
	if f.count++; f.count == 1 || cmp.Or(len(example)-len(f.example), strings.Compare(example, f.example)) < 0 {
		f.example = example
	}
}

// printFindings fails the test once for each kind of finding.
func (lt *leakTest) printFindings() {
	lt.mu.Lock()
	defer lt.mu.Unlock()
	for _, kind := range slices.Sorted(maps.Keys(lt.findings)) {
		var text strings.Builder
		for _, route := range slices.Sorted(maps.Keys(lt.findings[kind])) {
			f := lt.findings[kind][route]
			fmt.Fprintf(&text, "\n%s, %d times, with the tokens %q\n\t%s", route, f.count,
				slices.Sorted(maps.Keys(f.tokens)), f.example)
		}
		lt.t.Errorf("%s:%s", kind, &text)
	}
}
