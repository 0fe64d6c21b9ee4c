package placement_test

import (
	"strings"
	"testing"

	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
)

// logged returns the last of some generations from `from` on, whose nodes have disks.
func logged(t *testing.T, cluster string, from uint64, lists ...string) *placement.Document {
	t.Helper()
	d := placementtest.Chain(t, 3, lists...)
	d.Cluster, d.Generation = cluster, d.Generation+from
	for _, e := range append([]placement.Entry{{Nodes: d.Nodes}}, d.Log...) {
		for i := range e.Nodes {
			e.Nodes[i].Disk = "disk"
		}
	}
	for i := range d.Log {
		d.Log[i].Generation += from
	}
	return d
}

func TestWhichPlacementsAreOfOneCluster(t *testing.T) {
	left := logged(t, "", 9, "x y z")
	left.Left = []string{"a/disk"}
	for name, tt := range map[string]struct {
		a, b *placement.Document
		same bool
	}{
		"one ID, and all nodes replaced": {logged(t, "p", 0, "a b c"), logged(t, "p", 200, "x y z"), true},
		"two IDs":                        {logged(t, "p", 0, "a b c"), logged(t, "q", 1, "a"), false},
		"two IDs from one upgrade":       {logged(t, "p", 4, "a b c"), logged(t, "q", 4, "a b c", "a b c d"), true},
		"0.4 has dropped the ID":         {logged(t, "p", 0, "a b c"), logged(t, "", 0, "a b c", "a b"), true},
		"a fork after Consul's restore":  {logged(t, "", 0, "a b", "a b c"), logged(t, "", 0, "a b", "a b d"), true},
		"the log has moved on":           {logged(t, "", 0, "a b c"), logged(t, "", 7, "b d e", "d e f"), true},
		"and a node has left since":      {logged(t, "", 0, "a b c"), left, true},
		"no node in common":              {logged(t, "", 0, "a b c"), logged(t, "", 1, "x"), false},
		"0.4 has taken in an old node":   {logged(t, "", 0, "a b c"), logged(t, "", 0, "x", "a x"), false},
		"and its log begins later":       {logged(t, "p", 0, "a b c"), logged(t, "", 3, "x", "a x"), false},
	} {
		if tt.a.SameCluster(tt.b) != tt.same || tt.b.SameCluster(tt.a) != tt.same {
			t.Errorf("%s: SameCluster is %v and %v, want %v", name, tt.a.SameCluster(tt.b), tt.b.SameCluster(tt.a), tt.same)
		}
	}
}

func TestTheIDOutlastsEncodingAndChanges(t *testing.T) {
	d := logged(t, placement.NewClusterID("prod", placementtest.Nodes("a b c")), 0, "a b c")
	next, err := placement.Next(d, d.Nodes[:2], "test")
	if err != nil {
		t.Fatal(err)
	}
	text, err := next.Encode()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := placement.Parse(text); err != nil || got.Cluster != d.Cluster ||
		!strings.HasPrefix(string(text), `{"format":1,`) { // which release 0.4 reads
		t.Errorf("%s is read as %+v, %v", text, got, err)
	}
	if placement.OfOtherService(d.Cluster, "prod") || !placement.OfOtherService(d.Cluster, "staging") {
		t.Errorf("%s doesn't tell its service", d.Cluster)
	}
}

func TestWhichConsulIsTheOwn(t *testing.T) {
	for _, tt := range []struct {
		nodes, listed, answering, silent string
		own                              bool
	}{
		{"a b c", "a b", "a b c", "", true},
		{"a b c", "c", "a b c", "", false},
		{"a b c", "a", "a", "b c", false}, // it may be cut off from the others for a moment only
		{"a b c", "x y z", "a b c", "", false},
		{"a b c d e f", "a b c", "a b c", "d e f", true},
		{"a b c d e", "a b", "a b c d e", "", false},
		{"a b c d e", "a b", "a b", "", false}, // both have started with an agent of another Consul
		{"a", "a", "a", "", true},
	} {
		members := func(ids string) (all []placement.Member) {
			for id := range strings.FieldsSeq(ids) {
				all = append(all, placement.Member{ID: id, Disk: "disk", Addr: id,
					Silent: strings.Contains(tt.silent, id)})
			}
			return all
		}
		view, err := placementtest.NewView(logged(t, "p", 0, tt.nodes), &placement.Snapshot{
			Members: members(tt.answering + " " + tt.silent)})
		if err != nil || view.IsOwnConsul(members(tt.listed)) != tt.own {
			t.Errorf("%+v doesn't hold: %v", tt, err)
		}
	}
}
