package repair

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/replica"
	"ringkv/node/store/jsonstore"
)

// emptyPeers has the IDs of the nodes that respond. They hold no records.
type emptyPeers string

func (p emptyPeers) Send(node, _ string, req *wire.Request, _ time.Time, to chan<- wire.Reply) {
	if !strings.Contains(string(p), node) {
		to <- wire.Reply{Node: node, Err: wire.ErrNotSent}
		return
	}
	report := &wire.SlotReport{Node: placement.Identity(node, "disk"), InSync: req.ReplicaSet,
		Promised: []*placement.ReplicaSet{req.ReplicaSet}}
	to <- wire.Reply{Node: node, Response: wire.Response{Status: wire.OK, Report: report}}
}

// Of five replicas, a differs from b, c and d, and e is silent. An acknowledged write may be on any three.
func TestTwoOfFourOtherReplicasEndADoubt(t *testing.T) {
	nodes, snap := placementtest.Nodes("a b c d e"), new(placement.Snapshot)
	for i := range nodes {
		nodes[i].Disk = "disk"
		m := placement.Member{Disk: "disk", Addr: nodes[i].ID + ":1",
			ID: nodes[i].ID}
		snap.Members = append(snap.Members, m)
	}
	doc, err := placement.First(nodes, len(nodes), "test")
	if err != nil {
		t.Fatal(err)
	}
	view := (*placement.View)(nil).Next(doc, snap)
	for peers, wantBehind := range map[emptyPeers]bool{"b": true, "b d": false} {
		synctest.Test(t, func(t *testing.T) {
			r, err := replica.New(jsonstore.InMemory(jsonstore.Options{Manual: true}), replica.Options{ID: "a", Disk: "disk",
				View: func() *placement.View { return view }, Peers: peers, Only: func(slot int) bool { return slot == 0 }})
			if err != nil {
				t.Fatal(err)
			}
			go func() { _ = r.Run(t.Context()) }() // it returns nil, and the bubble waits for it
			if err := r.Found(t.Context(), view); err != nil {
				t.Fatal(err)
			}
			s := slot{set: view.ReplicaSet(0), silent: 1,
				others: map[string]wire.SlotStatus{"b/disk": {}, "c/disk": {}, "d/disk": {}}}
			r.Doubt(s.number, s.set, 0)
			c := &comparison{r: r, opt: Options{Every: time.Minute}}
			c.vouchFirst(t.Context(), []slot{s}, [][]string{{"b/disk", "c/disk", "d/disk"}}, map[pair]difference{})
			time.Sleep(time.Second) // fake time
			if got := r.Condition().Condition.IsBehind(s.number); got != wantBehind {
				t.Errorf("after a comparison with %q, a is behind: %v", peers, got)
			}
		})
	}
}
