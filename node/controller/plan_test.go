package controller

import (
	"strings"
	"testing"
)

func TestPlan(t *testing.T) {
	now, next := doc(t, "a b c d"), doc(t, "a b c d", "a b c")
	free, slots := func(n int64) *int64 { return &n }, 0
	for _, set := range now.ReplicaSets() {
		if set.Has("d/1") {
			slots++
		}
	}
	loads := map[string]Load{
		"a": {Bytes: int64(slots) << 20, Free: free(1 << 40), Room: free(1 << 40), Rate: 10 << 20},
		"b": {Bytes: int64(slots) << 20, Free: free(1 << 10), Room: free(1 << 10), Rate: 20 << 20},
		"c": {}, // a node that hasn't answered
		"d": {Bytes: int64(slots) << 20, Slots: slots},
	}
	p := newPlan("d", now, next, loads)
	if len(p.Nodes) != 3 || p.Room || !strings.Contains(p.Detail, "no room for it on b: add a node") {
		t.Errorf("plan %+v, want no room on b", p)
	}
	var sum int64
	for _, n := range p.Nodes {
		if sum += n.Bytes; n.Bytes == 0 {
			t.Errorf("%s takes over nothing", n.ID)
		}
	}
	if sum != p.Bytes || sum != loads["d"].Bytes { // each slot has three copies, and three nodes are left
		t.Errorf("%d bytes move, and the nodes take %d, want the %d that d has", p.Bytes, sum,
			loads["d"].Bytes)
	}
	if a := p.Nodes[0]; p.Seconds < a.Bytes/(10<<20) {
		t.Errorf("it takes %d s, and a alone copies %d bytes at 10 MiB/s", p.Seconds, a.Bytes)
	}
	loads["b"] = Load{Bytes: int64(slots) << 20, Free: free(1 << 40), Room: free(1 << 40), Past: true}
	if p := newPlan("d", now, next, loads); !p.Room || strings.Contains(p.Detail, "room") ||
		!strings.Contains(p.Detail, "backfilled on b") ||
		strings.Contains(strings.ToLower(p.Detail), "about about") {
		t.Errorf("plan %+v, want room everywhere, and that b still copies", p)
	}
}
