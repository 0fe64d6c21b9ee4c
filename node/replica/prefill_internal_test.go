package replica

import (
	"slices"
	"testing"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/store"
)

func TestAnOutlineMustEnd(t *testing.T) {
	for name, ranges := range map[string][]wire.Range{"no range": nil, "a range behind the end": {{}, {Last: "k"}}} {
		if checkOutline("", ranges) == nil {
			t.Errorf("an outline with %s is accepted", name)
		}
	}
}

// An outline that counted them would never match what a node has prefilled.
func TestAnOutlineCountsNoPromiseAndNoDamagedRecord(t *testing.T) {
	damaged := store.Head{Damaged: true}
	damaged.Version.HLC = 1
	for _, h := range []store.Head{{Marked: true}, damaged} {
		if (&slotSet{0: true}).scans(&store.Listed{Head: h}) {
			t.Errorf("%+v is counted", h)
		}
	}
}

func TestWhenAPrefillCountsForNoProgress(t *testing.T) {
	set := &placement.ReplicaSet{Epoch: 1}
	for name, p := range map[string]*Prefill{
		"an empty source":  {sets: map[int]*placement.ReplicaSet{0: set}},
		"an earlier epoch": {sets: map[int]*placement.ReplicaSet{0: {}}, total: 1, resumed: 1},
	} {
		if done, resumed := p.shares(0, set); done != 0 || resumed != 0 {
			t.Errorf("the prefill of %s counts for %v, of which %v is resumed", name, done, resumed)
		}
	}
}

func TestPrefillSourcesAreTheOtherNodesThatWereNamed(t *testing.T) {
	view, snap := chain(t, "a b c"), new(placement.Snapshot)
	for _, id := range []string{"a", "b", "c"} {
		m := placement.Member{Disk: "disk",
			ID: id}
		snap.Members = append(snap.Members, m)
	}
	view = view.Next(view.Document(), snap)
	r := newTestReplica(t, Options{ID: "a", Disk: "disk", View: func() *placement.View { return view }})
	if got := r.PrefillSources([]string{"a/disk", "b/disk", "c/replaced"}); !slices.Equal(got, []string{"b/disk"}) {
		t.Errorf("the sources are %q, want only b", got)
	}
}
