package server

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ringkv/hashring/membership/consultest"
	"ringkv/node/stopped"
)

// TestNodesAreTurnedOnOneByOne: nodes with and without a key work together, whatever the order. Once
// all have one, /wire takes no others. A node that restarts without Consul knows the others.
func TestNodesAreTurnedOnOneByOne(t *testing.T) {
	if testing.Short() {
		t.Skip("starts Consul and three nodes")
	}
	agent := consultest.Start(t)
	t.Setenv("CONSUL_HTTP_ADDR", agent.Addr)
	dir, nodes, ids := t.TempDir(), map[string]*operated{}, []string{"a", "b", "c"}
	for _, id := range ids {
		nodes[id] = operate(t, id, freeAddr(t), filepath.Join(dir, id))
	}
	work := func(when string) {
		t.Helper()
		for _, n := range nodes {
			n.settled(3)
		}
		for i, id := range ids {
			key := fmt.Sprintf("/kv/%s-%d", strings.ReplaceAll(when, " ", "-"), i)
			nodes[id].awaitOK("PUT", key, when)
			for _, other := range nodes {
				other.awaitOK("GET", key, "")
			}
		}
	}
	restart := func(id string) {
		t.Helper()
		nodes[id].end()
		nodes[id] = operate(t, id, nodes[id].addr, filepath.Join(dir, id), "-trust", "loopback")
	}
	work("all off")
	for i, id := range ids {
		restart(id)
		work(id + " is on")
		consultest.Await(t, "it names the others", func() bool {
			var status struct {
				Access struct {
					WithoutKey []string `json:"without_key"`
					Everybody  bool
				}
			}
			_, text := nodes[id].call("GET", "/status", "")
			want := []string{}
			for _, other := range ids[i+1:] {
				want = append(want, "ringkv-node-"+other)
			}
			return json.Unmarshal([]byte(text), &status) == nil && !status.Access.Everybody &&
				slices.Equal(status.Access.WithoutKey, want)
		})
	}
	// c was the last one without, and knows it.
	refused := func(id string) {
		t.Helper()
		if text := nodes[id].connect(id); !strings.Contains(text, "403") ||
			!strings.Contains(text, "have a key") {
			t.Errorf("/wire answers a program without a key: %s, want 403 and why", text)
		}
	}
	refused("c")
	agent.Kill()
	nodes["b"].end()
	restart("c")
	nodes["a"].awaitOK("PUT", "/kv/needs-c", "without Consul")
	refused("c")
	if info, err := os.Stat(filepath.Join(dir, "a", keyName)); err != nil || info.Mode() != 0o600 {
		t.Errorf("the key's file: %v, %v, want that only its owner may read it", info.Mode(), err)
	}
	nodes["a"].end()
	nodes["c"].end()
	kept, err := stopped.Open([]string{filepath.Join(dir, "a"), filepath.Join(dir, "c")})
	if err != nil {
		t.Fatalf("read the data directories: %v", err)
	}
	if err := kept.Close(); err != nil {
		t.Error(err)
	}
}

// connect asks for /wire as a program without a key, and returns the answer.
func (n *operated) connect(id string) string {
	n.t.Helper()
	conn, err := tls.Dial("tcp", n.addr, &tls.Config{InsecureSkipVerify: true})
	if err != nil {
		n.t.Fatal(err)
	}
	defer conn.Close()
	if _, err := fmt.Fprintf(conn, "GET /wire HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\n"+
		"Upgrade: ringkv\r\nRingkv-Versions: 3-3\r\nRingkv-Node: %s\r\nRingkv-Replicas: 3\r\n"+
		"Ringkv-Cluster: ringkv-node\r\nRingkv-Max-Value: 1\r\n\r\n", id); err != nil {
		n.t.Fatal(err)
	}
	text := make([]byte, 1000)
	size, err := io.ReadAtLeast(conn, text, 500)
	if err != nil && size == 0 {
		n.t.Fatal(err)
	}
	return string(text[:size])
}
