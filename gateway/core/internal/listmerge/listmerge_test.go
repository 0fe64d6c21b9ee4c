package listmerge

import (
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// All slots move from a, b, c in epoch 0 to d, e, f in epoch 1. Who has to name the keys of a slot,
// until d, e and f are in sync?
func TestNamesOfAMovingSlot(t *testing.T) {
	nodes := func(ids ...string) (all []placement.Node) {
		for _, id := range ids {
			all = append(all, placement.Node{ID: id, Weight: 1})
		}
		return all
	}
	first, err := placement.First(nodes("a", "b", "c"), 3, "test")
	if err != nil {
		t.Fatal(err)
	}
	next, err := placement.Next(first, nodes("d", "e", "f"), "test")
	if err != nil {
		t.Fatal(err)
	}
	view, err := placementtest.NewView(next, &placement.Snapshot{})
	if err != nil {
		t.Fatal(err)
	}
	const slot = 7
	var (
		old     = &wire.SlotHold{Slot: slot, Whole: true}              // in sync in epoch 0
		entered = &wire.SlotHold{Slot: slot, Promised: 1, Whole: true} // has promised epoch 1, too
		fresh   = &wire.SlotHold{Slot: slot}                           // has never held anything
		writing = &wire.SlotHold{Slot: slot, Promised: 1, Since: 1}    // accepts writes in epoch 1
		inSync  = &wire.SlotHold{Slot: slot, Promised: 1, Since: 1, Whole: true}
		later   = &wire.SlotHold{Slot: slot, Promised: 2, Whole: true}
		dropped = (*wire.SlotHold)(nil) // as the placement says: it holds nothing any more
	)
	for name, c := range map[string]struct {
		said map[string]*wire.SlotHold
		want string
	}{
		"nobody has heard of the move": {
			says{"a": old, "b": old, "d": fresh}, "settled in epoch 0"},
		"one has heard of it": {
			says{"a": old, "b": entered, "c": old, "d": writing}, "settled in epoch 0"},
		"two have heard of it": {
			says{"a": old, "b": entered, "d": writing, "e": fresh}, "named"},
		"one of the old": {
			says{"a": entered, "d": writing, "e": fresh, "f": fresh}, "open"},
		"one of the new": {
			says{"a": old, "b": entered, "c": entered, "d": writing}, "open"},
		"nobody was ever in sync": {
			says{"d": writing, "e": writing, "f": fresh}, "open"},
		"an old one has freed its slot": {
			says{"a": entered, "b": dropped, "d": writing, "e": fresh}, "open"},
		"a new one is in sync": {
			says{"d": inSync, "e": writing}, "named"},
		"somebody knows a later epoch": {
			says{"a": later, "b": old, "c": entered, "d": writing, "e": fresh}, "open"},
		"all is as placed": {
			says{"d": inSync, "e": inSync}, "settled"},
	} {
		s := new(Layouts).NewRound(view, majority, func(n int) bool { return n == slot })
		for id, hold := range c.said {
			report := &wire.SlotReport{Node: id, Same: true}
			if hold != nil {
				report.Holds = []wire.SlotHold{*hold}
			}
			s.Add(report)
		}
		open, got := s.UncoveredSlots(), "settled"
		switch {
		case len(open) > 0:
			got = "open"
		case s.Acting(slot) == nil:
			got = "named"
		case s.Acting(slot).Epoch == 0:
			got = "settled in epoch 0"
		}
		if got != c.want {
			t.Errorf("%s: the slot is %s, want %s", name, got, c.want)
		}
	}
}

// A list gave up on a slow node, looked which slots were moving, and then heard of the node.
func TestLateAnswerSparesReads(t *testing.T) {
	nodes, snap := []placement.Node{}, &placement.Snapshot{}
	for _, id := range []string{"a", "b", "c"} {
		nodes = append(nodes, placement.Node{ID: id, Weight: 1})
		snap.Members = append(snap.Members,
			placement.Member{Addr: id, ID: id, Weight: 1})
	}
	doc, err := placement.First(nodes, 3, "test")
	if err != nil {
		t.Fatal(err)
	}
	view, err := placementtest.NewView(doc, snap)
	if err != nil {
		t.Fatal(err)
	}
	s := new(Layouts).NewRound(view, majority, func(int) bool { return true })
	held := []record.Record{{Key: "k", Version: record.Version{HLC: 1}}}
	s.Add(&wire.SlotReport{Node: "a", Same: true, Records: held})
	if open := s.UncoveredSlots(); len(open) != hashring.Slots {
		t.Fatalf("one of three nodes is enough for %d slots", hashring.Slots-len(open))
	}
	s.Add(&wire.SlotReport{Node: "b", Same: true, Records: held})
	if !s.HasQuorum() {
		t.Fatal("two of three nodes aren't enough")
	}
	if keys, unsure := s.Keys(); len(keys) != 1 || len(unsure) != 0 {
		t.Errorf("%d keys, of which %d have to be read, want 1 and none", len(keys), len(unsure))
	}
}

// d joins a, b and c. All have promised the new epoch, and none is in sync in it yet. A key is settled
// if the replicas that stay agree on it. With c instead of one of them, the new replicas may lack it.
func TestKeysOfAMovingSlotAreSettledByBothEpochs(t *testing.T) {
	var nodes []placement.Node
	for _, id := range []string{"a", "b", "c", "d"} {
		nodes = append(nodes, placement.Node{ID: id, Weight: 1})
	}
	first, err := placement.First(nodes[:3], 3, "test")
	if err != nil {
		t.Fatal(err)
	}
	next, err := placement.Next(first, []placement.Node{nodes[0], nodes[1], nodes[3]}, "test")
	if err != nil {
		t.Fatal(err)
	}
	view, err := placementtest.NewView(next, &placement.Snapshot{})
	if err != nil {
		t.Fatal(err)
	}
	slot := hashring.SlotOf("k")
	v5 := record.Record{Key: "k", Version: record.Version{HLC: 5}}
	v7, promised := record.Record{Key: "k", Version: record.Version{HLC: 7}}, v5
	promised.Ballot = v7.Version
	type holds = map[string]record.Record
	for name, c := range map[string]struct {
		held    holds
		settled bool
	}{
		"those that stay agree":       {holds{"a": v5, "b": v5}, true},
		"only the old set agrees":     {holds{"a": v5, "c": v5}, false},
		"only the new set agrees":     {holds{"a": v5, "d": v5}, false},
		"a majority of each agrees":   {holds{"a": v5, "c": v5, "d": v5}, true},
		"the new one has a later one": {holds{"a": v5, "b": v5, "d": v7}, false},
		"one has promised a ballot":   {holds{"a": v5, "b": promised}, false},
	} {
		s := new(Layouts).NewRound(view, majority, func(n int) bool { return n == slot })
		for _, n := range nodes {
			report := &wire.SlotReport{Node: n.ID, Same: true,
				Holds: []wire.SlotHold{{Slot: slot, Promised: 1, Whole: true}}}
			if n.ID == "d" {
				report.Holds[0] = wire.SlotHold{Slot: slot, Promised: 1, Since: 1}
			}
			if rec, has := c.held[n.ID]; has {
				report.Records = []record.Record{rec}
			}
			s.Add(report)
		}
		if open := s.UncoveredSlots(); len(open) > 0 || s.Acting(slot) != nil {
			t.Fatalf("%s: the slot isn't moving, or its keys aren't named", name)
		}
		if _, unsure := s.Keys(); (len(unsure) == 0) != c.settled {
			t.Errorf("%s: %d keys have to be read, want settled to be %v", name, len(unsure), c.settled)
		}
	}
}

type says = map[string]*wire.SlotHold
