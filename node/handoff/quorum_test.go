package handoff

import (
	"strings"
	"testing"

	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/replica"
	"ringkv/node/store/jsonstore"
)

// chain returns a view of a chain of generations. The last one removes the lost nodes by force.
func chain(t *testing.T, lost string, lists ...string) *placement.View {
	t.Helper()
	last := len(lists) - 1
	doc, err := placement.NextLost(placementtest.Chain(t, 3, lists[:last]...),
		placementtest.Nodes(lists[last]), strings.Fields(lost), "test")
	if err != nil {
		t.Fatal(err)
	}
	return (*placement.View)(nil).Next(doc, new(placement.Snapshot))
}

// Node a enters the last generation of a chain, and has promised nothing before.
func TestCompleteWithLostNodes(t *testing.T) {
	const nothing = -1
	type answer struct {
		inSync  int   // generation, or nothing
		history []int // generations
	}
	held := func(generation int) answer { return answer{generation, []int{generation}} }
	for _, tt := range []struct {
		name    string
		lost    string
		chain   []string
		answers map[string]answer
		want    bool
	}{
		{"nobody is lost, one of three answers", "", []string{"x y z", "a b z"},
			map[string]answer{"z": held(0)}, false},
		{"one is lost, one of the two others answers", "x", []string{"x y z", "a b z"},
			map[string]answer{"z": held(0)}, false},
		{"one is lost, both others answer", "x", []string{"x y z", "a b z"},
			map[string]answer{"z": held(0), "y": held(0)}, true},
		{"two are lost, the third answers", "x y", []string{"x y z", "a b z"},
			map[string]answer{"z": held(0)}, true},
		{"a lost one's answer doesn't count", "x", []string{"x y z", "a b z"},
			map[string]answer{"z": held(0), "x": held(0)}, false},
		{"two are lost, a replica set after theirs is known to the placement alone", "x y",
			[]string{"x y z", "u v w", "a b z"},
			map[string]answer{"z": held(0)}, false},
		{"the same, its replicas answer", "x y", []string{"x y z", "u v w", "a b z"},
			map[string]answer{"z": held(0), "u": {nothing, []int{1}}, "v": {nothing, []int{1}}},
			true},
		{"nobody is lost, a replica set that nobody promised needs no answer", "",
			[]string{"x y z", "u v w", "a b z"},
			map[string]answer{"z": held(0), "y": held(0)}, true},
		{"all are lost, the others have answered", "x y z", []string{"x y z", "a b c"},
			map[string]answer{"b": {nothing, nil}, "c": {nothing, nil}}, true},
		{"all are lost, one of the others has not answered", "x y z", []string{"x y z", "a b c"},
			map[string]answer{"b": {nothing, nil}}, false},
		{"all are lost, somebody is in sync with what they passed on", "x y z",
			[]string{"x y z", "u v w", "a b c"},
			map[string]answer{"u": held(1), "v": held(1)}, true},
		{"nobody is lost, nobody knows anything", "", []string{"x y z", "a b c"},
			map[string]answer{"b": {nothing, nil}, "c": {nothing, nil}, "x": {nothing, nil},
				"y": {nothing, nil}, "z": {nothing, nil}}, false},
	} {
		view := chain(t, tt.lost, tt.chain...)
		st := jsonstore.InMemory(jsonstore.Options{Manual: true})
		r, err := replica.New(st, replica.Options{ID: "a",
			View: func() *placement.View { return view }})
		if err != nil {
			t.Fatal(err)
		}
		set, history := view.ReplicaSet(0), view.History(0)
		at := func(generation int) *placement.ReplicaSet {
			for i := range history {
				if int(history[i].Epoch) == generation {
					return history[i]
				}
			}
			return nil
		}
		c := New(r).newSurvey(0, &replica.State{Promised: set,
			History: []*placement.ReplicaSet{set}}, &wire.Request{ReplicaSet: set})
		for id, a := range tt.answers {
			p := &wire.SlotReport{Node: id, InSync: at(a.inSync)}
			for _, generation := range a.history {
				p.Promised = append(p.Promised, at(generation))
			}
			c.pages[id] = p
		}
		if got := c.complete(""); got != tt.want {
			t.Errorf("%s: complete = %v, want %v", tt.name, got, tt.want)
		}
		if c.only = history[0]; c.complete("") != tt.want {
			t.Errorf("%s: complete = %v if only the first replicas are asked, want %v", tt.name,
				!tt.want, tt.want)
		}
		if err := st.Close(); err != nil {
			t.Error(err)
		}
	}
}

// Consul lost a replica set, and another has its epoch. Others may have acted in either.
func TestBothReplicaSetsOfOneEpochAreFenced(t *testing.T) {
	set := func(epoch uint64, nodes ...string) *placement.ReplicaSet {
		return &placement.ReplicaSet{Epoch: epoch, Nodes: nodes}
	}
	first, lost, kept, now := set(0, "a", "b", "c"), set(1, "d", "e", "f"),
		set(1, "g", "h", "i"), set(3, "a", "b", "c")
	says := func(inSync *placement.ReplicaSet, history ...*placement.ReplicaSet) *wire.SlotReport {
		return &wire.SlotReport{InSync: inSync, Promised: history}
	}
	for _, tt := range []struct {
		name    string
		answers map[string]*wire.SlotReport
		want    bool
	}{
		{"nobody has promised either", map[string]*wire.SlotReport{"b": says(first, first)}, true},
		{"the lost one is fenced, the other is not", map[string]*wire.SlotReport{
			"b": says(first, first, lost), "c": says(first, first, kept), "d": says(nil, lost),
			"e": says(nil, lost)}, false},
		{"the other is fenced, the lost one is not", map[string]*wire.SlotReport{
			"b": says(first, first, lost), "c": says(first, first, kept), "g": says(nil, kept),
			"h": says(nil, kept)}, false},
		{"both are", map[string]*wire.SlotReport{
			"b": says(first, first, lost), "c": says(first, first, kept),
			"d": says(nil, lost), "e": says(nil, lost), "g": says(nil, kept), "h": says(nil, kept)},
			true},
		{"a replica is in sync in the other, so nobody has acted in the lost one",
			map[string]*wire.SlotReport{
				"b": says(first, first, lost), "g": says(kept, kept), "h": says(nil, kept)}, true},
	} {
		for range 20 { // the order of answers is that of a map
			r, err := replica.New(jsonstore.InMemory(jsonstore.Options{Manual: true}),
				replica.Options{ID: "a"})
			if err != nil {
				t.Fatal(err)
			}
			c := New(r).newSurvey(0, &replica.State{Promised: now, InSync: first,
				History: []*placement.ReplicaSet{first, now}}, &wire.Request{ReplicaSet: now})
			c.pages = tt.answers
			if got := c.complete(""); got != tt.want {
				t.Fatalf("%s: complete = %v, want %v", tt.name, got, tt.want)
			}
		}
	}
}
