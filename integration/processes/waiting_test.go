//go:build integration && linux

package processes

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// A change wakes the clients that wait for it, whichever gateways they and the writer use. The
// tests of package watch assert the delay in fake time.
func TestChangesWakeWaitingClients(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	const changes, promised = 100, 100 * time.Millisecond
	c := NewCluster(t, Options{Gateways: 2})
	for _, path := range []string{"woken/key?", "woken/?recurse&"} {
		var delays []time.Duration
		wait := dial(t, c.Address(t, "g2"))
		value := "first"
		if r := c.client.Put(t.Context(), c.Address(t, "g1"), "woken/key", value); r.Status != 200 {
			t.Fatal(r)
		}
		index := wait.get(t, path, "0").index
		for i := range changes {
			wait.send(t, path, index)
			time.Sleep(rand.N(200 * time.Millisecond)) // changes come at any time
			value = fmt.Sprint(path, i)
			r := c.client.Put(t.Context(), c.Address(t, "g1"), "woken/key", value)
			if r.Status != 200 {
				t.Fatal(r)
			}
			acknowledged := time.Now()
			if err := wait.conn.SetReadDeadline(acknowledged.Add(changeTimeout)); err != nil {
				t.Fatal(err)
			}
			answer := wait.receive(t)
			if answer.value != value {
				t.Fatalf("after a PUT of %s, the client gets %+v", value, answer)
			}
			index = answer.index
			delays = append(delays, answer.at.Sub(acknowledged))
		}
		slices.Sort(delays)
		half, most := delays[changes/2], delays[changes*95/100-1]
		t.Logf("%s: half of the changes come within %v, 95 %% within %v, all within %v",
			path, half, most, delays[changes-1])
		if tier.Timing() && most > promised {
			t.Errorf("%s: 95 %% of the changes come within %v, want %v", path, most, promised)
		}
	}
}

// Clients that wait cost little while nothing changes.
func TestWaitingClientsCostLittle(t *testing.T) {
	tier.Verify(t)
	const clients, memory, cpu = 5000, 400 << 20, 0.05
	c := NewCluster(t, Options{})
	gateway := c.Address(t, "g1")
	for i := range clients / 2 {
		key := fmt.Sprintf("%d/key", i)
		if r := c.client.Put(t.Context(), gateway, key, "value"); r.Status != 200 {
			t.Fatal(r)
		}
		for _, path := range []string{key + "?", fmt.Sprintf("%d/?recurse&", i)} {
			client := dial(t, gateway)
			client.send(t, path, client.get(t, path, "0").index)
		}
	}
	const long = 10 * time.Second
	const cpuTime, sent = "process_cpu_seconds_total", "ringkv_wire_client_written_bytes_total"
	load.Eventually(t, patience, "the gateway has little to do", func() error {
		cpuBefore, sentBefore := metric(t, c, cpuTime), metric(t, c, sent)
		time.Sleep(long)
		used, bytes := (metric(t, c, cpuTime)-cpuBefore)/long.Seconds(), metric(t, c, sent)-sentBefore
		t.Logf("%.0f bytes to nodes, %.1f %% of a core, %.0f MB, %.0f goroutines", bytes, 100*used,
			metric(t, c, "process_resident_memory_bytes")/1e6, metric(t, c, "go_goroutines"))
		if bytes > 10*clients { // which is less than one message for each
			return fmt.Errorf("it sends %.0f bytes to nodes in %v, want %d at most", bytes, long, 10*clients)
		}
		if tier.Timing() && used > cpu {
			return fmt.Errorf("it uses %.1f %% of a core, want %.0f %% at most", 100*used, 100*cpu)
		}
		return nil
	})
	if resident := metric(t, c, "process_resident_memory_bytes"); resident > memory {
		t.Errorf("the gateway takes %.0f MB, want %d", resident/1e6, memory/1_000_000)
	}
}

// metric asks the first gateway.
func metric(t *testing.T, c *Cluster, name string) float64 {
	t.Helper()
	r := c.client.Do(t.Context(), "GET", c.Address(t, "g1"), "/metrics", nil)
	m := regexp.MustCompile(`(?m)^` + name + ` (.*)$`).FindStringSubmatch(r.Text)
	if m == nil {
		t.Fatalf("GET /metrics = %v, want %s", r, name)
	}
	value, err := strconv.ParseFloat(m[1], 64)
	if err != nil {
		t.Fatal(err)
	}
	return value
}

// A waiter is a client of Consul's KV with one connection.
type waiter struct {
	conn net.Conn
	in   *bufio.Reader
}

// A seen is what a waiter was told.
type seen struct {
	at    time.Time
	index string
	value string // of the first key
}

func dial(t *testing.T, addr string) *waiter {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return &waiter{conn: conn, in: bufio.NewReaderSize(conn, 512)}
}

func (w *waiter) get(t *testing.T, path, index string) seen {
	t.Helper()
	w.send(t, path, index)
	return w.receive(t)
}

// send asks for a path, which ends in ? or &, once it has another index.
func (w *waiter) send(t *testing.T, path, index string) {
	t.Helper()
	const request = "GET /v1/kv/%sindex=%s&wait=10m HTTP/1.1\r\nHost: test\r\n\r\n"
	if _, err := fmt.Fprintf(w.conn, request, path, index); err != nil {
		t.Fatal(err)
	}
}

func (w *waiter) receive(t *testing.T) seen {
	t.Helper()
	resp, err := http.ReadResponse(w.in, nil)
	if err != nil {
		t.Fatal(err)
	}
	s := seen{at: time.Now(), index: resp.Header.Get("X-Consul-Index")}
	body, err := io.ReadAll(resp.Body)
	var entries []struct{ Value []byte }
	if err == nil {
		err = json.Unmarshal(body, &entries)
	}
	if err != nil || len(entries) == 0 {
		t.Fatalf("%d %s (%v)", resp.StatusCode, body, err)
	}
	s.value = string(entries[0].Value)
	return s
}
