package inprocess_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// Computing takes no fake time, so this tests what a runaway holds. Package processes tests what it costs.
func TestOthersGoOnBesideARunaway(t *testing.T) {
	t.Parallel()
	// These runaways are held by a share of a limit. One that didn't reach it would prove nothing.
	heldBy := map[string]string{
		"leaks idle connections":    "http_connections",
		"leaks blocking queries":    "waiting_clients",
		"leaks streams":             "waiting_clients",
		"stalls in small bodies":    "http_connections",
		"stalls in bodies of 60 kB": "inflight_bytes",
		"stalls in chunked bodies":  "client_bodies",
		"stalls in POST bodies":     "client_bodies",
		"doesn't read large values": "inflight_bytes",
		"doesn't read exports":      "exports",
	}
	for _, r := range load.Runaways(load.Scale{Busy: 60, Leaked: 1500, Keys: 1200}) {
		t.Run(r.Name, func(t *testing.T) {
			if r.Name != "small writes" && r.Name != "leaks streams" {
				tier.CI(t)
			}
			t.Parallel()
			// The memory is that of about 600 blocking queries, or of twice as many other connections.
			o := inprocess.Options{GatewayArgs: []string{load.RunawayCache, "-memory", "26MiB"}}
			changes, pause := 16, 5*time.Second
			switch r.Name {
			case "forgets its index", "small writes": // these are cheap
				pause = 50 * time.Millisecond
			case "large writes": // they must be more than the memory holds
				o.GatewayArgs = append(o.GatewayArgs, "-max-inflight", "8MiB")
			case "stalls in bodies of 60 kB": // the bodies must run out of memory before the connections do
				o.GatewayArgs = append(o.GatewayArgs, "-max-inflight", "32MiB")
			case "doesn't read exports": // a bystander's export would wait for five seconds before it fails
				changes = 28
			}
			inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
				load.Withstand(t, c, r, changes, pause, nil)
				s := statusOf(t, c)
				if limit := heldBy[r.Name]; limit != "" && !strings.Contains(s.Text(), "the limit "+limit) {
					t.Errorf("the runaway hasn't reached the limit %s, but %+v", limit, s.Limits)
				}
				if r.Name == "large writes" && strings.Contains(s.Text(), "the limit inflight_bytes") {
					t.Error("the writes have used up the memory, and not waited behind each other")
				}
			})
		})
	}
}

// A proxy's machines are one client. Three times the gateway's -max-inflight arrive from them at once.
func TestAFleetBehindAProxyWritesLargeValuesAtOnce(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	o := inprocess.Options{GatewayArgs: []string{"-max-inflight", "8MiB"}, Zones: inprocess.Apart(20 * time.Millisecond)}
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
		var machines sync.WaitGroup
		for i := range 100 {
			machines.Go(func() {
				r := c.Client.Put(t.Context(), c.Address(t, "g1"), fmt.Sprint("fleet/", i), strings.Repeat("v", 250_000))
				if r.Status != 200 {
					t.Errorf("machine %d gets %v", i, r)
				}
			})
		}
		machines.Wait()
	})
}

func TestSlowMachinesBehindAProxyDelayNoOthers(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		const size, slowMachines = 1 << 20, 20
		g1, value := c.Address(t, "g1"), strings.Repeat("v", size)
		for i := range slowMachines {
			conn, err := c.DialContext(t.Context(), "tcp", g1)
			if err != nil {
				t.Fatal(err)
			}
			const head = "PUT /kv/slow/%d HTTP/1.1\r\nHost: g1\r\nUser-Agent: proxy\r\nContent-Length: %d\r\n\r\n"
			if _, err := io.WriteString(conn, fmt.Sprintf(head, i, size)+value[:size/2]); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		began := time.Now()
		r := c.Client.Do(t.Context(), "PUT", g1, "/kv/fast", &value, "User-Agent: proxy")
		if took := time.Since(began); r.Status != http.StatusOK || took > 100*time.Millisecond {
			t.Errorf("the fast machine gets %v after %v", r, took)
		}
	})
}

// One client streams more folders than fit into the cache. A stream can't do without the cache.
func TestOneClientCannotFillTheFolderCache(t *testing.T) {
	t.Parallel()
	o := inprocess.Options{GatewayArgs: []string{"-folder-cache", "4MiB"}}
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
		const folders = 50
		g1, value := c.Address(t, "g1"), strings.Repeat("v", 100_000)
		for i := range folders {
			c.Store(t, "g1", inprocess.Keys{fmt.Sprintf("wild/%d/key", i): value})
		}
		c.Store(t, "g1", inprocess.Keys{"calm/key": value})
		for i := range folders {
			conn, err := c.DialContext(t.Context(), "tcp", g1)
			if err != nil {
				t.Fatal(err)
			}
			const request = "GET /watch/wild/%d/ HTTP/1.1\r\nHost: g1\r\nUser-Agent: %s\r\n\r\n"
			if _, err := fmt.Fprintf(conn, request, i, load.RunawayAgent); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Millisecond)
		}
		if r := c.Client.Do(t.Context(), "GET", g1, "/watch/calm/?once", nil); r.Status != http.StatusOK {
			t.Errorf("another client's stream gets %.300v", r)
		}
		if s := statusOf(t, c); !strings.Contains(s.Text(), "folder_cache") || !strings.Contains(s.Text(), "`ringkv top`") {
			t.Errorf("the status names neither the limit nor the next step:\n%s", s.Text())
		}
	})
}
