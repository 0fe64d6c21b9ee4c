package replica

import (
	"reflect"
	"strings"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/node/store/jsonstore"
)

// chain returns a view of a chain of generations: see placementtest.
func chain(t testing.TB, lists ...string) *placement.View {
	t.Helper()
	doc := placementtest.Chain(t, 3, lists...)
	return (*placement.View)(nil).Next(doc, new(placement.Snapshot))
}

func TestProgressCountsWhatIsNotInSync(t *testing.T) {
	view := chain(t, "x y z", "a y z")
	r := newTestReplica(t, Options{ID: "a", View: func() *placement.View { return view }})
	want := placement.Progress{Generation: 1, Owned: hashring.Slots,
		Unsettled: hashring.Slots, Oldest: 1}
	if got, ok := r.Progress(); !ok || !reflect.DeepEqual(got, want) {
		t.Errorf("Progress of a node that has promised nothing = %+v, %v, want %+v", got, ok, want)
	}
	set := view.ReplicaSet(7)
	r.slots[7].Store(&State{Promised: set, InSync: set, History: []*placement.ReplicaSet{set}})
	later := &placement.ReplicaSet{Epoch: 2, Nodes: []string{"b"}}
	r.slots[8].Store(&State{Promised: later, History: []*placement.ReplicaSet{set, later}})
	want.Owned, want.Unsettled, want.Promised = hashring.Slots-1, hashring.Slots-2, 2
	if got, _ := r.Progress(); !reflect.DeepEqual(got, want) {
		t.Errorf("Progress = %+v, want %+v: a slot in sync, and one promised to others", got, want)
	}
	r.opt.View = func() *placement.View { return nil }
	if got, ok := r.Progress(); ok {
		t.Errorf("Progress without a placement = %+v, want none", got)
	}
}

// Nodes that were taken out of the placement may be called passing for ever. There may be many.
func TestProgressListsSilentNodesOfThePlacement(t *testing.T) {
	view, snap := chain(t, "a x y z"), &placement.Snapshot{}
	for id := range strings.FieldsSeq("a b c d e f g h i j k x y z") {
		m := placement.Member{Silent: id != "a", Failing: id == "x",
			ID: id}
		snap.Members = append(snap.Members, m)
	}
	view = view.Next(view.Document(), snap)
	r := newTestReplica(t, Options{ID: "a", View: func() *placement.View { return view }})
	if got, _ := r.Progress(); strings.Join(got.Silent, " ") != "y z x" {
		t.Errorf("Progress().Silent = %q, want y and z, and then x, which fails its checks", got.Silent)
	}
}

// A node has promised another replica set for a slot than the placement has.
func TestProgressTellsWhatThePlacementRulesOut(t *testing.T) {
	view := chain(t, "a b c", "a b c", "a b c d e", "a b c d e")
	var kept, moved int // slots whose replicas are those of generation 0, and others
	for slot := range 64 {
		if view.ReplicaSet(slot).Epoch == 0 {
			kept = slot
		} else {
			moved = slot
		}
	}
	for _, tt := range []struct {
		name     string
		slot     int
		promised *placement.ReplicaSet
		want     uint64
	}{
		{"what the placement says", moved, view.ReplicaSet(moved), 2},
		{"what an earlier one said", moved, &placement.ReplicaSet{Epoch: 0,
			Nodes: []string{"a", "b", "c"}}, 0},
		{"what a later one says", moved, &placement.ReplicaSet{Epoch: 9, Nodes: []string{"a", "x"}},
			9},
		{"other replicas of the same generation", moved,
			&placement.ReplicaSet{Epoch: 2, Nodes: []string{"a", "x"}}, 4},
		{"replicas since then that the placement doesn't know", moved,
			&placement.ReplicaSet{Epoch: 3, Nodes: []string{"a", "x"}}, 4},
		{"replicas of a generation at which the placement changed none", kept,
			&placement.ReplicaSet{Epoch: 1, Nodes: []string{"a", "x"}}, 4},
	} {
		r := newTestReplica(t, Options{ID: "a", View: func() *placement.View { return view }})
		r.slots[tt.slot].Store(&State{Promised: tt.promised,
			History: []*placement.ReplicaSet{tt.promised}})
		if got, ok := r.Progress(); !ok || got.Promised != tt.want {
			t.Errorf("%s: Progress().Promised = %d, %v, want %d", tt.name, got.Promised, ok,
				tt.want)
		}
	}
}

func newTestReplica(t *testing.T, o Options) *Replica {
	t.Helper()
	r, err := New(jsonstore.InMemory(jsonstore.Options{Manual: true}), o)
	if err != nil {
		t.Fatal(err)
	}
	return r
}
