package replica_test

import (
	"fmt"
	"strings"
	"testing"

	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/asof"
	"ringkv/node/replica"
)

// All nodes answer a query for a folder. If each looked at all slots, its cost would be slots times nodes.
func TestPastLooksOnlyAtTheSlotsOfTheNode(t *testing.T) {
	var ids []string
	for i := range 30 {
		ids = append(ids, fmt.Sprint("n", i))
	}
	v, err := placementtest.NewView(placementtest.Chain(t, 3, strings.Join(ids, " ")), new(placement.Snapshot))
	if err != nil {
		t.Fatal(err)
	}
	self, looks := v.Down()[0], 0
	r, err := replica.New(newStore(), replica.Options{ID: self.ID, Disk: self.Disk,
		View: func() *placement.View { return v }, Only: func(int) bool { looks++; return true }})
	if err != nil {
		t.Fatal(err)
	}
	for range 2 { // the first query fills a cache
		looks = 0
		if a, err := r.Past(t.Context(), asof.Query{Prefix: "app/"}); err != nil || len(a.Others) != self.Slots {
			t.Fatalf("Past = %+v, %v, want %d slots that aren't in sync", a, err, self.Slots)
		}
	}
	if looks > self.Slots {
		t.Errorf("a node with %d slots has looked at %d", self.Slots, looks)
	}
}
