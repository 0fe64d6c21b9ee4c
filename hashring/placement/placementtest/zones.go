package placementtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/placement"
)

// ZonedView returns the view of a cluster that has had these numbers of nodes, one in each generation. It has three
// replicas, in the zones a, b and c. The nodes are called a000, b001, c002, a003 and so on, after their zones. Those of
// the zones in down fail their checks.
func ZonedView(t testing.TB, down string, sizes ...int) *placement.View {
	t.Helper()
	var doc *placement.Document
	for _, size := range sizes {
		nodes := make([]placement.Node, size)
		for i := range nodes {
			zone := "abc"[i%3:][:1]
			nodes[i] = placement.Node{ID: fmt.Sprintf("%s%03d", zone, i), Zone: zone, Weight: 1}
		}
		var err error
		if doc == nil {
			doc, err = placement.First(nodes, 3, "test")
		} else {
			doc, err = placement.Next(doc, nodes, "test")
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	snap := &placement.Snapshot{Changed: time.Unix(1, 0)}
	for _, n := range doc.Nodes {
		snap.Members = append(snap.Members, placement.Member{ID: n.ID, Zone: n.Zone, Weight: 1,
			Addr: n.ID + ":1", Failing: strings.Contains(down, n.Zone)})
	}
	view, err := NewView(doc, snap)
	if err != nil {
		t.Fatal(err)
	}
	return view
}
