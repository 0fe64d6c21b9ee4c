package wire

import (
	"strings"
	"sync/atomic"
	"testing"
)

// A caller that has yet to learn its cluster reaches one cluster only, and then its own.
func TestConnectionsLeadToOneCluster(t *testing.T) {
	nodeOf := func(id, cluster string) *node {
		return startNode(t, "127.0.0.1:0",
			ServerOptions{Node: id, ClusterID: func() (string, bool) { return cluster, true }}, newMemory())
	}
	foreign, home := nodeOf("n1", "p:foreign"), nodeOf("n2", "p:home")
	var own atomic.Value
	own.Store("")
	p := startPool(t, PoolOptions{ClusterID: func() string { return own.Load().(string) }})
	expect := func(id string, n *node, refusal string) {
		t.Helper()
		err := ask(t, p, id, n.addr, readOf("key"), patience).Err
		if (err == nil) != (refusal == "") || (err != nil && !strings.Contains(err.Error(), refusal)) {
			t.Errorf("as a caller of %q, %s gives the error %v, want %q", own.Load(), id, err, refusal)
		}
	}
	expect("n1", foreign, "")
	expect("n2", home, "it belongs to the cluster p:home")
	own.Store("p:home")
	expect("n1", foreign, "this node belongs to the cluster p:foreign")
	expect("n2", home, "")
}
