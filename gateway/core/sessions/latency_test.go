package sessions

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"
)

// A delayedAgent knows no session, and responds after a delay in fake time.
type delayedAgent struct {
	delay  time.Duration
	status int
}

func (a *delayedAgent) RoundTrip(*http.Request) (*http.Response, error) {
	time.Sleep(a.delay)
	w := httptest.NewRecorder()
	w.Header().Set("X-Consul-Index", "1")
	w.Header().Set("X-Consul-LastContact", "0")
	w.WriteHeader(a.status)
	_, err := w.WriteString("[]")
	return w.Result(), err
}

func TestLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := new(delayedAgent)
		client, err := api.NewClient(&api.Config{Address: "127.0.0.1:1", HttpClient: &http.Client{Transport: agent}})
		if err != nil {
			t.Fatal(err)
		}
		c := &Consul{client: client}
		probe := func(delay time.Duration, status int) {
			*agent = delayedAgent{delay, status}
			c.Probe(t.Context())
		}
		expect := func(what string, want time.Duration) {
			t.Helper()
			if got := c.Latency(); got != want {
				t.Errorf("%s: the latency is %v, want %v", what, got, want)
			}
		}
		probe(3*time.Second, http.StatusOK)
		probe(time.Millisecond, http.StatusOK)
		expect("a stall, and then a quick lookup", 3*time.Second)
		expect("the next second", time.Millisecond)
		probe(3*time.Second, http.StatusInternalServerError)
		expect("a failure", 0)
		probe(300*time.Millisecond, http.StatusOK)
		expect("a slow lookup", 300*time.Millisecond)
		time.Sleep(latencyTTL + time.Second)
		expect("no lookups", 0)
	})
}
