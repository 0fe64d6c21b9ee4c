package api

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/hashring/base/limits/limitstest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// askPast asks for the past with a token.
func askPast(
	ctx context.Context, h http.Handler, q asof.Query, token string,
) *httptest.ResponseRecorder {
	q.Most = 1
	r := httptest.NewRequest("GET", "/past/?"+q.Parameters().Encode(), nil)
	r.Header.Set("X-Consul-Token", token)
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r.WithContext(ctx))
	return w
}

// Gateways and nodes may read the past of all keys, and clients that of keys that they may read.
func TestWhoMayReadThePast(t *testing.T) {
	n := testNode()
	n.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"app": {"app/": consulacl.Read, "app/secret": "deny"}}))
	n.Past = func(_ context.Context, q asof.Query) (*asof.Answer, error) {
		a := &asof.Answer{Lines: []asof.Line{{Key: cmp.Or(q.Key, q.Prefix+"x")}}}
		if q.Key == "unknown" {
			a.Lines = nil
		}
		if q.Prefix == "app/" {
			a.Next = &asof.Place{Key: "app/secret"}
		}
		return a, nil
	}
	known := false
	n.Knows = func(*http.Request) bool { return known }
	h := New(n)
	for _, tt := range []struct {
		key, prefix, token string
		code               int
	}{
		{"app/x", "", "app", 200},
		{"app/secret", "", "app", 403},
		{"unknown", "", "app", 403},
		{"app/x", "", "", 403},
		{"app/x", "", "unknown", 403},
		{"", "app/x", "app", 200},
		{"", "app/", "app", 403}, // it names a secret key
		{"", "", "app", 403},
		{"", "", "gateway", 200},
	} {
		known = tt.token == "gateway"
		w := askPast(t.Context(), h, asof.Query{Key: tt.key, Prefix: tt.prefix}, tt.token)
		if w.Code != tt.code {
			t.Errorf("key %q, prefix %q with token %q = %d %s, want %d", tt.key, tt.prefix, tt.token,
				w.Code, w.Body, tt.code)
		}
	}
}

func TestTheNamesOfAQueryMayComeInItsBody(t *testing.T) {
	n := testNode()
	var got []string
	n.Past = func(_ context.Context, q asof.Query) (*asof.Answer, error) {
		got = q.Keys()
		return new(asof.Answer), nil
	}
	h := New(n)
	for body, want := range map[string]int{`["a","b"]`: 200, `["b","a"]`: 400,
		`["` + strings.Repeat("a", asof.MaxNamesInBody) + `"]`: 400} {
		w, q := httptest.NewRecorder(), asof.Query{Prefix: "app/", Most: 1}
		h.ServeHTTP(w, httptest.NewRequest("POST", "/past/?"+q.Parameters().Encode(), strings.NewReader(body)))
		if w.Code != want {
			t.Errorf("POST /past/ with %.20s = %d %s, want %d", body, w.Code, w.Body, want)
		}
	}
	if strings.Join(got, " ") != "app/a app/b" {
		t.Errorf("the node has read %.40q", got)
	}
}

func TestOnlyGatewaysAndNodesReadDecisions(t *testing.T) {
	n := testNode()
	n.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"most": {"": consulacl.Read, "secret": "deny"}}))
	n.Past = func(context.Context, asof.Query) (*asof.Answer, error) {
		return &asof.Answer{Lines: []asof.Line{{Key: record.DecisionKey(record.Version{HLC: 8})}}}, nil
	}
	var known bool
	n.Knows = func(*http.Request) bool { return known }
	h := New(n)
	for _, known = range []bool{false, true} {
		w := askPast(t.Context(), h, asof.Query{}, "most")
		if w.Code != 200 || strings.Contains(w.Body.String(), "txn/") != known {
			t.Errorf("a caller that is known: %v gets %d %s", known, w.Code, w.Body)
		}
	}
	byName := asof.Query{Key: record.DecisionKey(record.Version{HLC: 8})}
	if w := askPast(t.Context(), h, byName, ""); w.Code != 200 {
		t.Errorf("a gateway that names a decision gets %d %s", w.Code, w.Body)
	}
	open := testNode()
	open.Past = n.Past
	if w := askPast(t.Context(), New(open), byName, ""); w.Code != 200 {
		t.Errorf("without authentication, a gateway that names a decision gets %d %s", w.Code, w.Body)
	}
}

// A client that pages through history gets each of its keys, and no cursor that names a decision.
func TestCursorsStepOverDecisions(t *testing.T) {
	decision := record.DecisionKey(record.Version{HLC: 8})
	n := nodeWithHistory(t, "+", decision, record.DecisionKey(record.Version{HLC: 9}), "a", "b")
	h, q, got := New(n), asof.Query{}, ""
	for range 5 {
		w := askPast(t.Context(), h, q, "most")
		a, err := asof.ParseAnswer(w.Body.Bytes())
		if err != nil || w.Code != 200 || strings.Contains(w.Body.String(), "txn/") {
			t.Fatalf("the page after %q = %d %s", q.After.Key, w.Code, w.Body)
		}
		for _, l := range a.Lines {
			got += l.Key
		}
		if a.Next == nil {
			break
		}
		q.After = *a.Next
	}
	if got != "+ab" {
		t.Errorf("the pages have the keys %q, want +, a and b", got)
	}
	for _, q := range []asof.Query{{Key: decision}, {Prefix: record.DecisionPrefix}} {
		if w := askPast(t.Context(), h, q, "most"); w.Code != 403 {
			t.Errorf("key %q, prefix %q = %d %s, want 403", q.Key, q.Prefix, w.Code, w.Body)
		}
	}
}

// Otherwise a client could find the name of a denied key by bisection.
func TestTheStatusDoesNotDependOnTheCursor(t *testing.T) {
	h := New(nodeWithHistory(t, "a", "b", "secret", "x", "y"))
	for _, after := range []string{"a", "secre", "secret", "x"} {
		if w := askPast(t.Context(), h, asof.Query{After: asof.Place{Key: after}}, "most"); w.Code != 403 {
			t.Errorf("the page after %q = %d %s, want 403", after, w.Code, w.Body)
		}
	}
}

// nodeWithHistory returns a node whose history has one line for each of the sorted keys. The token "most" may read
// all but those that begin with secret.
func nodeWithHistory(t *testing.T, keys ...string) Node {
	n := testNode()
	n.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"most": {"": consulacl.Read, "secret": "deny"}}))
	n.Past = func(_ context.Context, q asof.Query) (*asof.Answer, error) {
		a := new(asof.Answer)
		for _, key := range keys {
			if len(a.Lines) == q.Most {
				a.Next = &asof.Place{Key: a.Lines[q.Most-1].Key}
				break
			} else if key > q.After.Key && strings.HasPrefix(key, q.Prefix) {
				a.Lines = append(a.Lines, asof.Line{Key: key})
			}
		}
		return a, nil
	}
	return n
}

func TestPastThatCanNotBeTold(t *testing.T) {
	n, _ := operated(Off)
	n.Past = func(context.Context, asof.Query) (*asof.Answer, error) {
		return nil, errors.New("the disk fails")
	}
	h, whole := New(n), asof.Query{Most: 1}.Parameters().Encode()
	for path, want := range map[string]string{
		"/past/":                          `400 "bad_request"`,
		"/past/app?" + whole:              `404 "not_found"`,
		"/past/?" + whole:                 `500 "internal"`,
		"/past/?node=other&" + whole:      `503 "not_ready"`,
		"/past/?node=n1&disk=d1&" + whole: `500 "internal"`,
	} {
		code, name, _ := strings.Cut(want, " ")
		w := do(h, "GET", path)
		if strconv.Itoa(w.Code) != code || !strings.Contains(w.Body.String(), name) {
			t.Errorf("GET %s = %d %s, want %s", path, w.Code, w.Body, want)
		}
	}
}

// Two requests read at a time. The work ends with the client, or when its time is up. Then others
// have their turn, unless they have waited for too long.
func TestFewReadThePastAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := testNode()
		n.Past = func(ctx context.Context, _ asof.Query) (*asof.Answer, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		n.LimitSet = limitstest.Expect(t, "history_reads")
		h, began := New(n), time.Now()
		ends := make(chan time.Duration, 4)
		ask := func(ctx context.Context) {
			w := askPast(ctx, h, asof.Query{}, "")
			if !strings.Contains(w.Body.String(), `"overloaded"`) {
				t.Errorf("GET /past/ = %d %s, want 503", w.Code, w.Body)
			}
			ends <- time.Since(began)
		}
		leaving, leave := context.WithTimeout(t.Context(), time.Second)
		defer leave()
		go ask(leaving)
		for range cap(ends) - 1 {
			synctest.Wait()
			go ask(t.Context())
		}
		for _, want := range []time.Duration{time.Second, historyQueueTimeout, historyReadTimeout,
			time.Second + historyReadTimeout} {
			if got := <-ends; got != want {
				t.Errorf("a request ended after %v, want %v", got, want)
			}
		}
	})
}
