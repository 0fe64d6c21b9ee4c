package inprocess_test

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
	"ringkv/node/offline"
)

// Nodes with and without -trust any work together, and all have keys. A node that restarts without Consul knows the
// others.
func TestNodesAreSecuredOneByOne(t *testing.T) {
	tier.CI(t)
	options := inprocess.Options{Gateways: inprocess.None, NodeArgs: []string{"-trust", "any"}}
	inprocess.Test(t, options, func(t *testing.T, c *inprocess.Cluster) {
		ids := c.Nodes()
		await200 := func(method, id, key string, body *string) {
			t.Helper()
			load.Eventually(t, time.Minute, fmt.Sprintf("200 for %s %s at %s", method, key, id), func() error {
				if r := c.Client.Do(t.Context(), method, c.Address(t, id), "/kv/"+key, body); r.Status != 200 {
					return fmt.Errorf("it responds %v", r)
				}
				return nil
			})
		}
		work := func(when string) {
			t.Helper()
			c.WaitWhole(t)
			for _, id := range ids {
				await200("PUT", id, when+"/"+id, &when)
				for _, other := range ids {
					await200("GET", other, when+"/"+id, nil)
				}
			}
		}
		restartWith := func(id, trust string) {
			t.Helper()
			c.Stop(t, id)
			c.Start(t, id, "-trust", trust)
		}
		work("all-open")
		for _, id := range ids {
			restartWith(id, "auto")
			work(id + "-is-secured")
		}
		restartWith("n3", "none")
		c.WaitWhole(t)
		restartWith("n2", "any")
		c.WaitWhole(t)
		expectWireNeedsKey(t, c, "n3") // whatever n2 has registered

		for _, id := range ids {
			c.Cut(t, id, "consul")
		}
		c.Stop(t, "n2")
		restartWith("n3", "none")
		await200("PUT", "n1", "needs-n3", new("without Consul"))
		expectWireNeedsKey(t, c, "n3")

		if info, err := os.Stat(filepath.Join(c.NodeData("n1"), "tls.key")); err != nil {
			t.Error(err)
		} else if info.Mode() != 0o600 {
			t.Errorf("the key's file has the mode %v, want that only its owner may read it", info.Mode())
		}
		c.Stop(t, "n1")
		c.Stop(t, "n3")
		kept, err := offline.Open([]string{c.NodeData("n1"), c.NodeData("n3")})
		if err != nil {
			t.Fatalf("read the data directories: %v", err)
		}
		if err := kept.Close(); err != nil {
			t.Error(err)
		}
	})
}

// expectWireNeedsKey asks a node for /wire as a program without a key, and wants a refusal that says why.
func expectWireNeedsKey(t *testing.T, c *inprocess.Cluster, id string) {
	t.Helper()
	plain, err := c.DialContext(t.Context(), "tcp", c.Address(t, id))
	if err != nil {
		t.Fatal(err)
	}
	conn := tls.Client(plain, &tls.Config{InsecureSkipVerify: true})
	defer conn.Close()
	if _, err := fmt.Fprintf(conn, "GET /wire HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\n"+
		"Upgrade: ringkv\r\nRingkv-Versions: 3-11\r\nRingkv-Node: %s\r\nRingkv-Replicas: 3\r\n"+
		"Ringkv-Cluster: ringkv-node\r\nRingkv-Max-Value: 1\r\n\r\n", id); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusForbidden || !strings.Contains(string(text), "no key for mutual TLS") {
		t.Errorf("/wire responds to a program without a key: %s %s (%v), want 403 and why", resp.Status, text, err)
	}
}
