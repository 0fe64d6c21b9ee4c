package consulproxy

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
)

// sender returns a function that calls Send of a proxy to an agent on loopback.
func sender(t *testing.T, agent *httptest.Server) func(method, path string) (*http.Response, error) {
	t.Cleanup(agent.Close)
	p, err := New(&consul.Config{Address: agent.Listener.Addr().String()}, maxBody,
		slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return func(method, path string) (*http.Response, error) {
		r, err := http.NewRequestWithContext(ctx, method, path, nil)
		if err != nil {
			t.Fatal(err)
		}
		return p.Send(r)
	}
}

func TestUnreadResponsesDoNotBlockSend(t *testing.T) {
	send := sender(t, httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte("[]"))
	})))
	for i := range maxSending + 1 {
		resp, err := send(http.MethodGet, "/v1/kv/a")
		if err != nil {
			t.Fatalf("with %d unread responses: %v", i, err)
		}
		defer resp.Body.Close()
	}
}

func TestSendSaysWhetherAWriteMayHaveHappened(t *testing.T) {
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/busy" {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Connection", "close")
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	send := sender(t, agent)
	check := func(method, path, want string, unknown bool) {
		t.Helper()
		_, err := send(method, path)
		if err == nil || !strings.Contains(err.Error(), want) || httpapi.ProblemOf(err).Unknown != unknown {
			t.Errorf("%s %s = %#v, want %q and Unknown = %v", method, path, err, want, unknown)
		}
	}
	check(http.MethodPut, "/busy", "responds 429", false)
	check(http.MethodPut, "/cut", "doesn't answer", true)
	check(http.MethodGet, "/cut", "doesn't answer", false)
	agent.Close()
	check(http.MethodPut, "/down", "doesn't answer", false)
}

func TestSendNamesConsulsRateLimit(t *testing.T) {
	for _, status := range []int{http.StatusTooManyRequests, http.StatusServiceUnavailable} {
		send := sender(t, httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "rate limit exceeded, try again later", status)
		})))
		_, err := send(http.MethodPut, "/v1/txn")
		if err == nil || !strings.Contains(err.Error(), "request_limits") ||
			httpapi.ProblemOf(err).Outcome != httpapi.Overloaded {
			t.Errorf("after %d: %#v, want overloaded because of request_limits", status, err)
		}
	}
}

func TestSendGivesUpOnASilentAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := withFakeAgent(t, 200)
		p.transport = roundTrip(func(r *http.Request) (*http.Response, error) {
			<-r.Context().Done()
			return nil, context.Cause(r.Context())
		})
		_, err := p.Send(httptest.NewRequest("PUT", "/v1/kv/a?index=1", nil)) // a write never blocks
		if err == nil || !strings.Contains(err.Error(), errSendTimeout.Error()) || !httpapi.ProblemOf(err).Unknown {
			t.Errorf("Send = %#v, want a timeout with an unknown outcome", err)
		}
	})
}
