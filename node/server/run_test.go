package server

import (
	"fmt"
	"math"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/metrics"
	"strconv"
	"strings"
	"testing"

	"ringkv/hashring/membership/consultest"
)

// written returns how many bytes of answers the node has sent to other nodes.
func (n *operated) written() float64 {
	n.t.Helper()
	_, text := n.call("GET", "/metrics", "")
	counter := regexp.MustCompile(`(?m)^ringkv_wire_server_written_bytes_total (.*)$`)
	line := counter.FindStringSubmatch(text)
	if line == nil {
		n.t.Fatalf("%s doesn't count what it sends", n.addr)
	}
	bytes, err := strconv.ParseFloat(line[1], 64)
	if err != nil {
		n.t.Fatal(err)
	}
	return bytes
}

// TestValuesComeFromTheNodeThatIsAsked: each of three nodes holds all values. If it is asked for
// one, the others send only versions.
func TestValuesComeFromTheNodeThatIsAsked(t *testing.T) {
	if testing.Short() {
		t.Skip("starts Consul and three nodes")
	}
	agent := consultest.Start(t)
	t.Setenv("CONSUL_HTTP_ADDR", agent.Addr)
	dir := t.TempDir()
	var nodes []*operated
	for _, id := range []string{"a", "b", "c"} {
		n := operate(t, id, freeAddr(t), filepath.Join(dir, id))
		defer n.end()
		nodes = append(nodes, n)
	}
	for _, n := range nodes {
		n.settled(len(nodes))
	}
	const keys, size = 20, 64 << 10
	for i := range keys {
		path, value := fmt.Sprintf("/kv/k%d", i), strings.Repeat("v", size)
		nodes[0].awaitOK("PUT", path, value)
		for _, n := range nodes {
			n.awaitOK("GET", fmt.Sprintf("/local/k%d", i), "")
		}
	}
	all := func() (sum float64) {
		for _, n := range nodes {
			sum += n.written()
		}
		return sum
	}
	// If always the first replica were asked, two values of three would come over the wire. Some
	// still do: after 15 ms without an answer, a node asks the others too. That only ever adds
	// bytes, so the best round counts.
	const rounds = 5
	least := math.Inf(1)
	for round := 0; round < rounds && least > keys*size; round++ {
		before := all()
		for _, n := range nodes {
			n.readAll(keys, size)
		}
		least = min(least, all()-before)
	}
	if least > keys*size {
		t.Errorf("reading %d values of %d bytes took %.0f bytes between nodes, want %d at most",
			len(nodes)*keys, size, least, keys*size)
	}
}

// readAll reads k0, k1 and so on, of size bytes each, through the node.
func (n *operated) readAll(keys, size int) {
	n.t.Helper()
	for i := range keys {
		code, text := n.call("GET", fmt.Sprintf("/kv/k%d?raw", i), "")
		if code != 200 || len(text) != size {
			n.t.Fatalf("GET of k%d = %d, %d bytes", i, code, len(text))
		}
	}
}

// TestReserveCountsAsLiving: the garbage collector waits until the heap is twice the reserve.
func TestReserveCountsAsLiving(t *testing.T) {
	t.Setenv("GOGC", "")
	reserved := reserve()
	runtime.GC()
	goal := []metrics.Sample{{Name: "/gc/heap/goal:bytes"}}
	metrics.Read(goal)
	got, want := goal[0].Value.Uint64(), uint64(2*len(reserved))
	if len(reserved) == 0 || got < want {
		t.Errorf("%d bytes are reserved, and the heap is collected at %d, want at least %d",
			len(reserved), got, want)
	}
	runtime.KeepAlive(reserved)
	t.Setenv("GOGC", "50")
	if n := len(reserve()); n != 0 {
		t.Errorf("%d bytes are reserved though GOGC says how often to collect", n)
	}
}
