package fakeconsul_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/integration/harness/fakeconsul"
)

// This file tests what takes too long for TestContract, and what a real Consul doesn't do.

var sessionID = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)

// A fixture is a stand-in whose HTTP checks get the status in checkStatus, or no response while that is 0.
type fixture struct {
	*fakeconsul.Consul
	t           testing.TB
	checkStatus atomic.Int64
}

func newFixture(t testing.TB) *fixture {
	f := &fixture{t: t}
	f.Consul = fakeconsul.New(t, func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			_, _ = server.Read(make([]byte, 4096))
			if status := f.checkStatus.Load(); status != 0 {
				_, _ = fmt.Fprintf(server, "HTTP/1.1 %d Status\r\nContent-Length: 0\r\n\r\n", status)
			}
			_, _ = io.Copy(io.Discard, server)
		}()
		return client, nil
	})
	return f
}

// send sends "METHOD TARGET BODY".
func (f *fixture) send(request string) *httptest.ResponseRecorder {
	method, target, body := splitRequest(request)
	w := httptest.NewRecorder()
	f.ServeHTTP(w, httptest.NewRequest(method, target, strings.NewReader(body)))
	return w
}

func splitRequest(request string) (method, target, body string) {
	method, rest, _ := strings.Cut(request, " ")
	target, body, _ = strings.Cut(rest, " ")
	return method, target, body
}

// expect fails the test unless "STATUS BODY" of the response contains want.
func (f *fixture) expect(request, want string) {
	f.t.Helper()
	w := f.send(request)
	if got := fmt.Sprint(w.Code, " ", w.Body); !strings.Contains(got, want) {
		f.t.Errorf("%s: got %s, want %s", request, got, want)
	}
}

func sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestHTTPChecksHaveThresholdsAndATimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.expect(`PUT /v1/agent/service/register {"Name":"web","Check":{"HTTP":"http://web/","Interval":"10s",
			"Timeout":"1s","SuccessBeforePassing":2,"FailuresBeforeWarning":2,"FailuresBeforeCritical":3}}`, "200")
		for _, poll := range []struct {
			response int64
			want     string
		}{{200, "passing"}, {500, "passing"}, {500, "warning"}, {500, "critical"}, {200, "critical"}, {200, "passing"},
			{429, "warning"}, {204, "passing"}, {0, "passing"}, {0, "warning"}} {
			f.checkStatus.Store(poll.response)
			sleep(10 * time.Second)
			f.expect("GET /v1/agent/checks", `"Status":"`+poll.want)
		}
		f.expect("GET /v1/agent/checks", "deadline exceeded")
		f.expect(`GET /v1/health/service/web?filter=key+not+in+Service.Meta`, `"ID":"web"`)
	})
}

func TestAServiceThatStaysCriticalIsDeregistered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.expect(`PUT /v1/agent/service/register {"Name":"web",
			"Check":{"TTL":"15s","Status":"passing","DeregisterCriticalServiceAfter":"1h"}}`, "200")
		sleep(time.Hour)
		f.expect(`PUT /v1/agent/check/update/service:web {"Status":"passing"}`, "200")
		sleep(time.Hour + 14*time.Second)
		f.expect("GET /v1/health/service/web", "TTL expired")
		sleep(time.Second)
		f.expect("GET /v1/health/service/web", "200 []")
	})
}

func TestASessionEndsAfterTwiceItsTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		first := sessionID.FindString(f.send(`PUT /v1/session/create {"TTL":"10s"}`).Body.String())
		second := sessionID.FindString(f.send(`PUT /v1/session/create`).Body.String())
		f.expect("PUT /v1/kv/lock?acquire="+first, "true")
		sleep(19 * time.Second)
		f.expect("PUT /v1/session/renew/"+first, first)
		sleep(19 * time.Second)
		f.expect("GET /v1/kv/lock", first)
		sleep(time.Second)
		f.expect("PUT /v1/session/renew/"+first, "404")
		sleep(14 * time.Second)
		f.expect("PUT /v1/kv/lock?acquire="+second, "false")
		sleep(time.Second) // the lock delay is over
		f.expect("PUT /v1/kv/lock?acquire="+second, "true")
	})
}

func TestBlockingQueriesIgnoreUnrelatedWrites(t *testing.T) {
	for _, target := range []string{"/v1/kv/a?", "/v1/kv/missing?", "/v1/kv/a?recurse&", "/v1/kv/missing/?keys&",
		"/v1/health/service/web?", "/v1/health/service/missing?", "/v1/session/list?"} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.send("PUT /v1/kv/a 1")
			f.send(`PUT /v1/agent/service/register {"Name":"web"}`)
			began, index := time.Now(), f.send("GET "+target).Header().Get("X-Consul-Index")
			time.AfterFunc(time.Second, func() {
				f.send("PUT /v1/kv/b 1")
				f.send(`PUT /v1/agent/service/register {"Name":"db"}`)
			})
			f.send("GET " + target + "wait=1m&index=" + index)
			if took := time.Since(began); took != time.Minute {
				t.Errorf("%s waited for %v, want 1m", target, took)
			}
		})
	}
}

func TestEmptyLosesEverything(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.send("PUT /v1/kv/a 1")
		first := f.send("GET /v1/kv/a").Body.String()
		f.send(`PUT /v1/agent/service/register {"Name":"web","Check":{"HTTP":"http://web/","Interval":"1s"}}`)
		session := f.send(`PUT /v1/session/create {"TTL":"10s"}`).Body.String()
		began := time.Now()
		time.AfterFunc(time.Second, f.Empty)
		f.expect("GET /v1/kv/a?index=1000", "500")
		if took := time.Since(began); took != time.Second {
			t.Errorf("the blocking query ended after %v, want 1s", took)
		}
		sleep(time.Minute)
		f.expect("GET /v1/kv/a", "404")
		f.expect("GET /v1/agent/checks", "200 {}")
		f.expect("GET /v1/session/list", "200 []")
		f.send("PUT /v1/kv/a 1")
		f.expect("GET /v1/kv/a", first) // with the same index
		if f.send("PUT /v1/session/create").Body.String() == session {
			t.Errorf("a second session has the ID %s", session)
		}
	})
}

// A countingT counts errors instead of failing.
type countingT struct {
	testing.TB
	errors int
}

func (c *countingT) Errorf(string, ...any) { c.errors++ }

func TestUnsupportedRequestsFailTheTest(t *testing.T) {
	for _, request := range []string{
		"GET /v1/coordinate/nodes",
		"POST /v1/kv/a",
		"GET /v1/health/service/web?near=_agent",
		"GET /v1/session/list?filter=Name==a",
		"GET /v1/health/service/web?filter=Service.Colour==red",
		"GET /v1/agent/services?filter=(",
		`PUT /v1/agent/service/register {"Name":"web","Check":{"TCP":"web:80","Interval":"1s"}}`,
		`PUT /v1/txn [{"Node":{"Verb":"get"}}]`,
	} {
		counter := &countingT{TB: t}
		if w := newFixture(counter).send(request); w.Code != http.StatusNotImplemented || counter.errors != 1 {
			t.Errorf("%s: status %d and %d errors, want 501 and 1", request, w.Code, counter.errors)
		}
	}
}
