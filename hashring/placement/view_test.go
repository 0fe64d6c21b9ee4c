package placement

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"ringkv/hashring"
)

var epoch = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// passing returns a snapshot of the nodes named by the words of ids, each "id" or "id/disk", as of
// some seconds after epoch.
func passing(seconds int, ids string) *Snapshot {
	s := &Snapshot{Changed: epoch.Add(time.Duration(seconds) * time.Second)}
	for _, n := range list(ids) {
		m := Member{Addr: n.ID + ".example:5000", Disk: n.Disk, Replicas: 3}
		m.ID, m.Weight, m.Zone = n.ID, n.Weight, n.Zone
		s.Members = append(s.Members, m)
	}
	return s
}

func view(t testing.TB, prev *View, d *Document, snap *Snapshot) *View {
	t.Helper()
	return prev.Next(d, snap)
}

// show describes all of a view's nodes in a line.
func show(v *View) string {
	var words []string
	for _, n := range v.Nodes() {
		words = append(words, "+"+n.ID+"@"+n.Addr)
	}
	for _, n := range v.Down() {
		since := n.Since.Sub(epoch).Seconds()
		words = append(words, fmt.Sprintf("-%s@%s:%.0fs", n.ID, n.Addr, since))
	}
	for _, m := range v.Joining() {
		words = append(words, "?"+m.ID)
	}
	for _, m := range v.Refused() {
		words = append(words, "!"+m.ID)
	}
	return strings.ReplaceAll(strings.Join(words, " "), ".example:5000", "")
}

func TestViewTellsWhoIsAsked(t *testing.T) {
	d := chain(t, 3, "a/1 b/1 c/1")
	v := (*View)(nil).Next(d, passing(0, "a/1 c/1"))
	for _, tt := range []struct {
		doc  *Document
		snap *Snapshot
		want string
	}{
		{d, passing(0, "a/1 c/1"), "+a@a +c@c -b@:0s"},
		{d, passing(5, "a/1 b/1 c/1"), "+a@a +b@b +c@c"},
		{d, passing(6, "b/1 c/1"), "+b@b +c@c -a@a:6s"},
		{d, passing(7, "c/1"), "+c@c -a@a:6s -b@b:7s"},
		{d, passing(8, "a/1 c/1 d/1"), "+a@a +c@c -b@b:7s ?d"},
		// wiped: not the placement's node
		{d, passing(9, "a/2 c/1 d/1"), "+c@c -a@:9s -b@b:7s ?a ?d"},
		{next(t, d, list("a/2 c/1 d/1")), passing(9, "a/2 c/1 d/1"), "+a@a +c@c +d@d"},
		{d, passing(10, ""), "-a@a:10s -b@:10s -c@c:10s"},
	} {
		if v = view(t, v, tt.doc, tt.snap); show(v) != tt.want {
			t.Errorf("generation %d at %v: %s, want %s",
				tt.doc.Generation, tt.snap.Changed, show(v), tt.want)
		}
	}
}

func TestViewLeavesOutOtherReplicas(t *testing.T) {
	snap := passing(0, "a b c d")
	snap.Members[1].Replicas, snap.Members[2].Replicas, snap.Members[3].Replicas = 2, 0, 2
	v := view(t, nil, chain(t, 3, "a b c"), snap)
	if got, want := show(v), "+a@a +c@c -b@:0s !b !d"; got != want {
		t.Errorf("view shows %s, want %s", got, want)
	}
}

func TestViewNodesFollowItsReplicaSets(t *testing.T) {
	d := chain(t, 3, "a b c d", "a b c d e")
	v := view(t, nil, d, passing(0, "a b d e"))
	sets := d.ReplicaSets()
	counts, total := map[string]int{}, 0
	for slot := range hashring.Slots {
		if got, want := v.ReplicaSet(slot), sets[slot]; !got.Equal(want) {
			t.Fatalf("ReplicaSet(%d) = %v, want %v", slot, got, want)
		}
		if slot%500 == 0 && !reflect.DeepEqual(v.History(slot), d.history(slot)) {
			t.Fatalf("History(%d) = %v, want %v", slot, v.History(slot), d.history(slot))
		}
		for i, id := range v.ReplicaSet(slot).Nodes {
			want := Replica{ID: id, Addr: id + ".example:5000", Passing: true}
			if id == "c" {
				want = Replica{ID: id}
			}
			if got := v.Replicas(slot)[i]; got != want {
				t.Fatalf("Replicas(%d)[%d] = %v, want %v", slot, i, got, want)
			}
			counts[id]++
			total++
		}
	}
	var share float64
	for _, n := range v.Nodes() {
		if n.Slots != counts[n.ID] {
			t.Errorf("%s has %d slots, want %d", n.ID, n.Slots, counts[n.ID])
		}
		share += n.Share
	}
	if want := 1 - float64(counts["c"])/float64(total); share < want-1e-9 || share > want+1e-9 {
		t.Errorf("the passing nodes' shares add up to %v, want %v", share, want)
	}
	if got, want := v.Slot("mykey1"), hashring.SlotOf("mykey1"); got != want {
		t.Errorf("Slot = %d, want %d", got, want)
	}
}

func TestLocateFindsNodesOfAnUnknownReplicaSet(t *testing.T) {
	v := view(t, nil, chain(t, 3, "a b"), passing(0, "a c e/2"))
	got := v.Locate(&ReplicaSet{Epoch: 9, Nodes: []string{"a", "b", "c", "d", "e/1", "e/2"}})
	want := []Replica{{"a", "a.example:5000", true}, {ID: "b"}, {"c", "c.example:5000", true},
		{ID: "d"}, {ID: "e"}, {"e", "e.example:5000", true}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("Locate = %v, want %v", got, want)
	}
}

func TestFounder(t *testing.T) {
	d := chain(t, 3, "a/1 b/1", "a/1 b/2 c/1")
	for _, tt := range []struct {
		d        *Document
		id, disk string
		want     bool
	}{
		{d, "a", "1", true}, {d, "b", "1", true}, {d, "b", "2", false}, {d, "c", "1", false},
		{d, "x", "", false},
		{d.Trim(1), "a", "1", false}, // nobody needs to know any more
	} {
		if got := tt.d.Founder(tt.id, tt.disk); got != tt.want {
			t.Errorf("Founder(%s, %s) = %v, want %v", tt.id, tt.disk, got, tt.want)
		}
	}
}

func TestAViewWithAnotherSnapshotSharesItsTables(t *testing.T) {
	d := chain(t, 3, "a b c", "a b c d")
	v := view(t, nil, d, passing(0, "a b"))
	if again := view(t, v, d, passing(1, "a b c")); again.tables != v.tables {
		t.Error("the tables of an unchanged document were built again")
	}
}

// BenchmarkView is what a change costs a program. Either a node passes or fails, or the next
// placement comes, or one that has nothing in common with the last, with a log of ten generations.
func BenchmarkView(b *testing.B) {
	for _, n := range []int{10, 100, 1000, 3000} {
		nodes := manyNodes(n + 10)
		d := first(b, nodes[:n], 3)
		for i := range 9 {
			d = next(b, d, nodes[:n+i+1])
		}
		snap := &Snapshot{}
		for _, node := range d.Nodes {
			snap.Members = append(snap.Members,
				Member{ID: node.ID, Weight: 1,
					Addr: "127.0.0.1:5000", Disk: node.Disk})
		}
		v := view(b, nil, d, snap)
		after := next(b, d, nodes)
		b.Run(fmt.Sprintf("passing/nodes=%d", n), func(b *testing.B) {
			for b.Loop() {
				view(b, v, d, snap)
			}
		})
		b.Run(fmt.Sprintf("generation/nodes=%d", n), func(b *testing.B) {
			for b.Loop() {
				view(b, v, after, snap)
			}
		})
		b.Run(fmt.Sprintf("unknown/nodes=%d", n), func(b *testing.B) {
			for b.Loop() {
				view(b, nil, after, snap)
			}
		})
	}
}

func BenchmarkLookup(b *testing.B) {
	v := view(b, nil, first(b, manyNodes(1000), 3), passing(0, "node-0001"))
	b.ReportAllocs()
	for b.Loop() {
		slot := v.Slot("a key of some length")
		if v.ReplicaSet(slot) == nil || len(v.Replicas(slot)) != 3 {
			b.Fatal("no nodes")
		}
	}
}
