package inprocess_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

const fleetAgent = "User-Agent: fleet"

// sendAndStall sends the head of a request as fleetAgent, and leaves its connection open.
func sendAndStall(t *testing.T, c *inprocess.Cluster, line string, bodyBytes int) {
	t.Helper()
	conn, err := c.DialContext(t.Context(), "tcp", c.Address(t, "g1"))
	if err != nil {
		t.Fatal(err)
	}
	_, err = fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: g1\r\n%s\r\nContent-Length: %d\r\n\r\n", line, fleetAgent, bodyBytes)
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(5 * time.Millisecond)
}

func TestBlockingQueriesWithoutAPlaceArePaused(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	o := inprocess.Options{GatewayArgs: []string{"-memory", "4MiB", "-from-consul", "old/"}}
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
		const watchers = 100
		c.Store(t, "g1", inprocess.Keys{"ready": "v"})
		for i := range watchers {
			sendAndStall(t, c, fmt.Sprintf("GET /v1/kv/own/%d?index=1", i), 0)
		}
		time.Sleep(2 * time.Second)
		s := statusOf(t, c)
		if len(s.Limits) != 1 || s.Limits[0].Value != watchers-s.Limits[0].Count ||
			!strings.HasPrefix(s.Limits[0].Do, "give the gateway more memory") {
			t.Errorf("the status has %+v, want the number of clients that wait, and more memory", s.Limits)
		}
		for path, want := range map[string]time.Duration{
			"/v1/kv/a?index=1":            time.Second,
			"/v1/kv/a?index=1&wait=300ms": 300 * time.Millisecond,
			"/v1/kv/a/?index=1&recurse":   time.Second,
			"/v1/kv/a/?index=1&keys":      time.Second,
			"/v1/kv/a?index=1&stale":      time.Second,
			"/v1/kv/old/a?index=1":        time.Second,
			"/v1/kv/?index=2&recurse":     time.Second,
			"/v1/session/list?index=1":    time.Second,
			"/watch/a/":                   time.Second,
			"/v1/kv/a":                    0,
		} {
			began := time.Now()
			r := c.Client.Do(t.Context(), "GET", c.Address(t, "g1"), path, nil, fleetAgent)
			if took := time.Since(began); r.Err != nil || took < want || took > want+100*time.Millisecond {
				t.Errorf("GET %s gets %v after %v, want an answer after %v", path, r, took, want)
			}
		}
	})
}

func TestWatchesWithoutClientsTakeNoPlaces(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	o := inprocess.Options{GatewayArgs: []string{"-memory", "4MiB"}}
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
		g1 := c.Address(t, "g1")
		for i := range 200 {
			c.Client.Do(t.Context(), "GET", g1, fmt.Sprintf("/v1/kv/jobs/%d?index=1&wait=1ms", i), nil, fleetAgent)
		}
		began := time.Now()
		r := c.Client.Do(t.Context(), "GET", g1, "/v1/kv/calm?index=1&wait=3s", nil)
		if took := time.Since(began); r.Status != http.StatusNotFound || took < 3*time.Second {
			t.Errorf("another client's blocking query gets %v after %v, want 404 after 3s", r, took)
		}
	})
}

func TestReplacedValuesCountAgainstTheClientsShare(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	o := inprocess.Options{GatewayArgs: []string{"-max-inflight", "1000000"}}
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
		g1 := c.Address(t, "g1")
		replace := func(who string, bytes int, userAgent string, isRefused bool) {
			put := func(key string) string {
				r := c.Client.Put(t.Context(), g1, key, strings.Repeat("v", bytes/2))
				if r.Status != http.StatusOK {
					t.Fatal(r)
				}
				return r.Version
			}
			send := func(method, path, body string) {
				r := c.Client.Do(t.Context(), method, g1, path, &body, userAgent)
				if strings.Contains(r.Text, "hold their share") != isRefused || (r.Status == http.StatusOK) == isRefused {
					t.Errorf("%s gets %v at %s", who, r, path)
				}
			}
			put("f/a")
			put("f/b")
			send("PUT", "/v1/txn", `[{"KV":{"Verb":"delete","Key":"f/a"}},{"KV":{"Verb":"delete","Key":"f/b"}}]`)
			send("POST", "/apply/f/", fmt.Sprintf(
				`{"keys":[{"key":"f/a","version":%q,"delete":true},{"key":"f/b","version":%q,"delete":true}]}`,
				put("f/a"), put("f/b")))
		}
		replace("a client with a single request", 980_000, fleetAgent, false)
		sendAndStall(t, c, "PUT /kv/stalled", 700_000)
		replace("the client that holds most of the memory", 280_000, fleetAgent, true)
		replace("another client", 280_000, "User-Agent: calm", false)
	})
}
