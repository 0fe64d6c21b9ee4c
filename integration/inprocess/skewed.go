package inprocess

import (
	"context"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// SkewedCoordinator returns the part of a gateway that reads and writes keys, with a clock that is ahead by offset. The
// programs of a Cluster all have the same clock, so only this can give writes skewed timestamps.
//
// It runs on the machine s1, s2 or so on, whose links can fail like any others. It keeps the present placement, and takes
// all nodes for healthy.
func (c *Cluster) SkewedCoordinator(t testing.TB, name string, offset time.Duration) *coordinator.Coordinator {
	t.Helper()
	view, h := c.healthyView(t), c.newHost(t, name)
	pool := wire.NewPool(wire.PoolOptions{Replicas: c.options.Replicas, Cluster: "ringkv-node", MaxValue: 8 << 20,
		Dial: func(ctx context.Context, addr string) (net.Conn, error) { return h.DialContext(ctx, "tcp", addr) }})
	t.Cleanup(pool.Close)
	clock := record.NewClock(func() time.Time { return time.Now().Add(offset) }, rand.Uint64(), record.DefaultMaxSkew)
	requests, err := coordinator.New(func() *placement.View { return view }, pool, clock,
		coordinator.Options{Replicas: c.options.Replicas})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(requests.Close)
	return requests
}

func (c *Cluster) healthyView(t testing.TB) *placement.View {
	t.Helper()
	pair, _, err := c.ConsulClient(t, ConsulAddress).KV().Get("ringkv/ringkv-node/placement", nil)
	if err != nil || pair == nil {
		t.Fatalf("Consul has no placement: %v", err)
	}
	doc, err := placement.Parse(pair.Value)
	if err != nil {
		t.Fatal(err)
	}
	snapshot := &placement.Snapshot{Changed: time.Now()}
	for _, n := range doc.Nodes {
		m := placement.Member{Addr: c.Address(t, n.ID), Disk: n.Disk}
		m.ID, m.Weight = n.ID, n.Weight
		snapshot.Members = append(snapshot.Members, m)
	}
	view, err := placementtest.NewView(doc, snapshot)
	if err != nil {
		t.Fatal(err)
	}
	return view
}
