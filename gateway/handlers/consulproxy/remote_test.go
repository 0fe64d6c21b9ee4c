package consulproxy

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/auth/consulacl/acltest"
)

// sendRemote is send for a client behind a proxy, which counts as remote.
func sendRemote(h http.Handler, line, body string, header ...string) *httptest.ResponseRecorder {
	return send(h, line, body, append(header, "X-Forwarded-For", "10.0.0.7")...)
}

func TestRemoteClientsGetOnlyWhatClientsOfKeysNeed(t *testing.T) {
	const self = `{"Config":{"NodeName":"n1","Datacenter":"dc1"},"DebugConfig":{}}`
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch token := r.Header.Get("X-Consul-Token"); {
		case r.URL.Path != selfPath:
			_, _ = io.WriteString(w, "forwarded "+token+" "+string(body))
		case token == "anonymous":
			http.Error(w, "Permission denied", http.StatusForbidden)
		case r.Header.Get("Accept-Encoding") != "":
			_, _ = io.WriteString(w, "compressed")
		default:
			_, _ = io.WriteString(w, self)
		}
	}))
	defer agent.Close()
	h := through(t, agent.URL)
	for _, tt := range []struct {
		line, token, body string
		code              int
		text              string
	}{
		{"PUT /v1/session/create", "app", `{"Node":"a"}`, 200, `forwarded app {"Node":"a"}`},
		{"PUT /v1/session/renew/a", "", "", 200, "forwarded anonymous"},
		{"GET /v1/session/list?index=1", "app", "", 200, "forwarded app"},
		{"PUT /v1/session/create", "app", strings.Repeat("x", maxRemoteBody+1), 413, "too large"},
		{"GET /v1/agent/self", "app", "", 200, `{"Config":{"NodeName":"n1","Datacenter":"dc1"}}`},
		{"GET /v1/catalog/services", "app", "", 200, "forwarded app"},
		{"GET /v1/catalog/services?index=1", "", "", 200, "forwarded anonymous"},
		{"GET /v1/catalog/datacenters", "", "", 200, "forwarded anonymous"},
		{"GET /v1/status/peers", "", "", 200, "forwarded anonymous"},
		{"PUT /v1/catalog/services", "app", "", 403, "own machine"},
		{"GET /v1/catalog/services/", "app", "", 403, "own machine"},
		{"GET /v1/catalog/%73ervices", "app", "", 403, "own machine"},
		{"GET /v1/catalog/service/web", "app", "", 403, "own machine"},
		{"GET /v1/catalog/nodes", "app", "", 403, "own machine"},
		{"PUT /v1/catalog/register", "app", "", 403, "own machine"},
		{"GET /v1/agent/self", "", "", 403, "Permission denied"},
		{"PUT /v1/agent/self", "app", "", 403, "own machine"},
		{"GET /v1/agent/self/", "app", "", 403, "own machine"},
		{"GET /v1/agent/%73elf", "app", "", 403, "own machine"},
		{"GET /v1/agent/members", "app", "", 403, "own machine"},
		{"GET /v1/sessions", "app", "", 403, "own machine"},
		{"GET /v1/session/%2e%2e/agent/members", "app", "", 403, "own machine"},
		{"GET /v1/session/..%2Fagent/members", "app", "", 403, "own machine"},
		{"GET /v1/session/../agent/members", "app", "", 307, ""},
		{"GET /ui/", "app", "", 403, "own machine"},
	} {
		w := sendRemote(h, tt.line, tt.body, "X-Consul-Token", tt.token, "Accept-Encoding", "gzip")
		if w.Code != tt.code || !strings.Contains(w.Body.String(), tt.text) {
			t.Errorf("%s = %d %.100q, want %d %q", tt.line, w.Code, w.Body, tt.code, tt.text)
		}
	}
	if w := send(h, "GET /v1/agent/self", "", "X-Consul-Token", "app"); w.Body.String() != self {
		t.Errorf("a local client gets %q of the agent, want all", w.Body)
	}

	h.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{"app": {}}))
	for token, want := range map[string]int{"app": 200, "unknown": 403} {
		if w := sendRemote(h, "PUT /v1/session/create", "", "X-Consul-Token", token); w.Code != want {
			t.Errorf("with -trust none, the token %q gets %d %q, want %d", token, w.Code, w.Body, want)
		}
	}
	h.Access = acltest.Start(t, "loopback", nil)
	for _, line := range []string{"PUT /v1/session/create", "GET /v1/catalog/services", "GET /v1/catalog/datacenters",
		"GET /v1/status/peers"} {
		if w := sendRemote(h, line, ""); w.Code != 403 {
			t.Errorf("%s of a client that may not use keys = %d %q, want 403", line, w.Code, w.Body)
		}
	}
}

// While all permits for session calls are taken, another call waits for stallTime, and is then refused.
func TestSessionCallsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := withFakeAgent(t, 200, "session_calls")
		p.calls.TryAcquire(maxSessionCalls)
		began := time.Now()
		w := sendRemote(mounted(p), "PUT /v1/session/renew/a", "")
		if waited := time.Since(began); w.Code != 500 || waited != stallTime {
			t.Errorf("a renewal = %d %q after %v, want 500 after %v", w.Code, w.Body, waited, stallTime)
		}
	})
}

func TestOnlySafeParametersOfRemoteClientsReachConsul(t *testing.T) {
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, "<"+r.URL.RawQuery+">")
	}))
	defer agent.Close()
	h := through(t, agent.URL)
	for _, tt := range []struct {
		line string
		code int
		text string
	}{
		{"GET /v1/catalog/services?filter=ServiceName==payroll", 403, `"filter"`},
		{"GET /v1/catalog/services?index=1&%66ilter=a", 403, `"filter"`},
		{"GET /v1/catalog/services?filter=&filter=a", 403, `"filter"`},
		{"GET /v1/catalog/services?node-meta=rack:1", 403, `"node-meta"`},
		{"GET /v1/catalog/services?stale;filter=a", 400, "semicolon"},
		{"GET /v1/catalog/datacenters?new", 403, `"new"`},
		{"GET /v1/status/peers?new", 403, `"new"`},
		{"GET /v1/session/list?filter=a", 403, `"filter"`},
		{"GET /v1/session/node/a?filter=a", 403, `"filter"`},

		{"GET /v1/catalog/services?dc=a&index=7&stale=&wait=60000ms", 200, "<dc=a&index=7&stale=&wait=60000ms>"},
		{"GET /v1/catalog/services?wait=2s&token=a%2Bb", 200, "<token=a%2Bb&wait=2s>"},
		{"GET /v1/catalog/services?filter=&cached", 200, "<cached=>"},
		{"GET /v1/session/list?consistent&pretty", 200, "<consistent=&pretty=>"},
		{"PUT /v1/session/create?dc=a&ns=b&partition=c", 200, "<dc=a&ns=b&partition=c>"},
		{"PUT /v1/session/renew/a?dc=a&relay-factor=1&filter=a&b;c", 200, "<dc=a>"},
		{"GET /v1/session/info/a?index=1&_=123", 200, "<index=1>"},
	} {
		w := sendRemote(h, tt.line, "")
		if w.Code != tt.code || !strings.Contains(w.Body.String(), tt.text) {
			t.Errorf("%s = %d %q, want %d %q", tt.line, w.Code, w.Body, tt.code, tt.text)
		}
		_, query, _ := strings.Cut(tt.line, "?")
		if w := send(h, tt.line, ""); w.Body.String() != "<"+query+">" {
			t.Errorf("%s of a local client = %d %q, want it to be forwarded as it is", tt.line, w.Code, w.Body)
		}
	}
}
