package settings_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/program/settings"
)

// connect connects to whoever answers with h.
func connect(t *testing.T, h http.HandlerFunc, single bool) (*settings.Consul, error) {
	t.Helper()
	agent := httptest.NewServer(h)
	t.Cleanup(agent.Close)
	t.Setenv("CONSUL_HTTP_ADDR", agent.URL)
	return settings.NewConsul(t.Context(), slog.New(slog.DiscardHandler), prometheus.NewRegistry(),
		single)
}

func TestWhoAnswersAtTheAddressOfConsul(t *testing.T) {
	asked := 0
	agents := func(known ...string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/v1/agent/self" {
				http.NotFound(w, r)
				return
			}
			asked++
			_, _ = fmt.Fprintf(w, `{"Member":{"Addr":%q}}`, known[asked%len(known)])
		}
	}
	late := func(w http.ResponseWriter, r *http.Request) {
		if asked++; asked < 6 {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		agents("a")(w, r)
	}
	restarted := func(w http.ResponseWriter, r *http.Request) {
		if asked == 1 {
			asked++
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		agents("b", "a", "b", "b", "b", "b", "b", "b", "b", "b", "b", "b")(w, r)
	}
	for _, tt := range []struct {
		name    string
		answer  http.HandlerFunc
		single  bool
		refusal string
		host    string
	}{
		{"an agent", agents("a"), true, "", "a"},
		{"an agent that has just begun", late, true, "", "a"},
		{"an agent that is restarted with another address", restarted, true, "", "b"},
		{"an agent that says nothing of itself", func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusForbidden)
		}, true, "", ""},
		{"a load balancer", agents("a", "b", "c"), true, "several Consul agents", ""},
		{"a load balancer, for a gateway", agents("a", "a"), false, "", "a"},
		{"ringkv", func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"id":"m1-8001","uptime_seconds":0.7}`)
		}, false, "a gateway or a node of ringkv", ""},
	} {
		asked = 0
		c, err := connect(t, tt.answer, tt.single)
		usage := (*settings.UsageError)(nil)
		switch {
		case tt.refusal == "" && (err != nil || c.Host != tt.host):
			t.Errorf("%s: at %q, %v, want %q", tt.name, c.Host, err, tt.host)
		case tt.refusal != "" && (!errors.As(err, &usage) ||
			!strings.Contains(err.Error(), tt.refusal)):
			t.Errorf("%s: %v, want a refusal that speaks of %s", tt.name, err, tt.refusal)
		}
	}
}

// A program starts without Consul, and refuses what isn't Consul once it answers.
func TestWhoAnswersLater(t *testing.T) {
	var up atomic.Bool
	var requests atomic.Int32
	c, err := connect(t, func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1); !up.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, `{"uptime_seconds":0.7}`)
	}, false)
	if n := requests.Load(); err != nil || n > 22 { // two every 100 ms
		t.Fatalf("without Consul: %v after %d requests, want a start after those of one second", err, n)
	}
	up.Store(true)
	ctx, stop := context.WithTimeout(t.Context(), 10*time.Second)
	defer stop()
	if err := c.Run(ctx); err == nil {
		t.Error("a gateway of ringkv passes for Consul if it starts late")
	}
}

func TestATokenFileIsReadAgain(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	t.Setenv("CONSUL_HTTP_TOKEN_FILE", file)
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("old\n")
	var got string
	c, err := connect(t, func(_ http.ResponseWriter, r *http.Request) {
		got = r.Header.Get("X-Consul-Token")
	}, false)
	if err != nil {
		t.Fatal(err)
	}
	const first, second = "11111111-aaaa-4aaa-8aaa-111111111111", "22222222-bbbb-4bbb-8bbb-222222222222"
	for _, tt := range []struct{ text, want string }{{"old", "old"}, {"new\n", "new"}, {"", "new"},
		{first, first}, {second[:20], first}, {second, second}, {"no-uuid", "no-uuid"}} {
		write(tt.text)
		_, _ = c.Agent().Checks() // what it returns doesn't matter
		if got != tt.want || c.Token() != tt.want {
			t.Errorf("with %q in the file: Consul gets %q, want %q", tt.text, got, tt.want)
		}
	}
}

func TestRefusalsAreKnownUntilTheyEnd(t *testing.T) {
	status, filtered := http.StatusNotFound, ""
	c, err := connect(t, func(w http.ResponseWriter, r *http.Request) {
		if filtered != "" {
			w.Header().Set("X-Consul-Results-Filtered-By-ACLs", filtered)
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, "Permission denied: token with AccessorID 'x' lacks 'key:read'\n")
	}, false)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		status         int
		filtered, want string
	}{
		{403, "", "AccessorID 'x' lacks"}, {200, "", ""}, {200, "true", "node:read"}, {200, "", ""},
	} {
		status, filtered = tt.status, tt.filtered
		_, _, err := c.Health().Service("ringkv-node", "", false, nil)
		if tt.status == 403 && (err == nil || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("the client sees %v, want what Consul says", err)
		}
		if got := strings.Join(c.Refusals(), ";"); (got == "") != (tt.want == "") ||
			!strings.Contains(got, tt.want) {
			t.Errorf("after %+v: refusals %q", tt, got)
		}
	}
	// An agent may have services that are none of ringkv's business.
	filtered = "true"
	if _, _ = c.Agent().Checks(); len(c.Refusals()) > 0 {
		t.Errorf("refusals %q after a list that lacks services of others", c.Refusals())
	}
}

func TestClientToken(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	for _, tt := range []struct{ env, file, want, wrong string }{
		{"", "", "", ""},
		{"a", "", "a", ""},
		{"a", "b\n", "b", ""},
		{"a\nb", "", "", "CONSUL_HTTP_TOKEN has a line break"},
		{"a", "b\nc", "", file + " has a line break"},
		{"a", "missing", "", "CONSUL_HTTP_TOKEN_FILE"},
	} {
		t.Setenv("CONSUL_HTTP_TOKEN", tt.env)
		t.Setenv("CONSUL_HTTP_TOKEN_FILE", "")
		if tt.file != "" {
			t.Setenv("CONSUL_HTTP_TOKEN_FILE", file)
			if err := os.WriteFile(file, []byte(tt.file), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if tt.file == "missing" {
			if err := os.Remove(file); err != nil {
				t.Fatal(err)
			}
		}
		got, err := settings.ClientToken()
		if got != tt.want || (err != nil) != (tt.wrong != "") ||
			(err != nil && !strings.Contains(err.Error(), tt.wrong)) {
			t.Errorf("%q, in a file %q: %q, %v, want %q, %s", tt.env, tt.file, got, err, tt.want, tt.wrong)
		}
	}
}

func TestASecretInTheWrongVariableIsNotRepeated(t *testing.T) {
	const key = "-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----"
	ended, cancel := context.WithCancel(t.Context()) // so that no request is sent in any case
	cancel()
	for name, value := range map[string]string{"CONSUL_HTTP_ADDR": "http://u:hunter2@127.0.0.1:1",
		"CONSUL_CLIENT_KEY": key, "CONSUL_CLIENT_CERT": key, "CONSUL_CACERT": key} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(name, value)
			_, err := settings.NewConsul(ended, slog.New(slog.DiscardHandler), prometheus.NewRegistry(), false)
			if err == nil || !strings.Contains(err.Error(), name+" has") || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("the error is %v", err)
			}
		})
	}
}
