package inprocess_test

import (
	"bufio"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// Consul writes each changed output of a check through Raft, and there may be thousands of gateways.
func TestARestartChangesNoCheckOfAnotherProgram(t *testing.T) {
	tier.CI(t)
	inprocess.Test(t, inprocess.Options{Gateways: 2}, func(t *testing.T, c *inprocess.Cluster) {
		agent := c.ConsulClient(t, inprocess.ConsulAddress).Agent()
		outputs, changes := map[string]string{}, map[string]int{}
		watch := func() {
			for range 20 {
				time.Sleep(500 * time.Millisecond)
				checks, err := agent.Checks()
				if err != nil {
					t.Fatal(err)
				}
				for id, check := range checks {
					if last, known := outputs[id]; known && last != check.Output {
						changes[id]++
					}
					outputs[id] = check.Output
				}
			}
		}
		watch()
		clear(changes)
		c.Kill(t, "n3")
		watch()
		for name, line := range map[string]string{"g1": "ring: nodes=2 of 3", "n1": "ring: 2 nodes"} {
			r := c.Client.Do(t.Context(), "GET", c.Address(t, name), "/health-check", nil)
			if !strings.Contains(r.Text, line) {
				t.Errorf("the plain /health-check of %s is %v, want %q", name, r, line)
			}
		}
		c.Start(t, "n3")
		watch()
		own := 0
		for id, n := range changes {
			if strings.Contains(id, "n3") {
				own += n
			} else {
				t.Errorf("the output of the check %s has changed %d times", id, n)
			}
		}
		if own < 2 {
			t.Errorf("the outputs of n3's own checks have changed %d times, want 2 or more", own)
		}
	})
}

// A load balancer may keep an idle connection for 15 minutes, and expects the gateway to keep it for longer.
func TestIdleConnectionsOutlastThoseOfLoadBalancers(t *testing.T) {
	tier.CI(t)
	inprocess.Test(t, inprocess.Options{Nodes: inprocess.None, Gateways: inprocess.None, Static: true},
		func(t *testing.T, c *inprocess.Cluster) {
			addr := c.Address(t, "g1")
			c.Start(t, "g1", "-nodes", c.Address(t, "n1"))
			time.Sleep(time.Second)
			conn, err := c.DialContext(t.Context(), "tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			for _, pause := range []time.Duration{0, 16 * time.Minute} {
				time.Sleep(pause)
				if _, err = io.WriteString(conn, "HEAD /livez HTTP/1.1\r\nHost: "+addr+"\r\n\r\n"); err == nil {
					_, err = http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: http.MethodHead})
				}
				if err != nil {
					t.Fatalf("after %v: %v", pause, err)
				}
			}
		})
}
