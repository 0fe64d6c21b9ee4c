package listmerge

import (
	"slices"
	"strings"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/wire"
)

// testSlot is the only slot that these tests look at.
const testSlot = 7

// What a node may say of testSlot while that moves from epoch 0 to epoch 1.
var (
	asPlaced     = (*wire.SlotHold)(nil)
	inSyncBefore = &wire.SlotHold{Slot: testSlot, Whole: true}
	fencedOff    = &wire.SlotHold{Slot: testSlot, Promised: 1, Whole: true}
	copying      = &wire.SlotHold{Slot: testSlot, Promised: 1, Since: 1}
	inLaterEpoch = &wire.SlotHold{Slot: testSlot, Promised: 2, Whole: true}
)

// viewOf returns the view of a placement with three replicas. history has the nodes of each generation, a
// letter each: "abc abd" is d in place of c. A node in lost was removed by force.
func viewOf(t *testing.T, history string, lost ...string) *placement.View {
	t.Helper()
	var doc *placement.Document
	for ids := range strings.FieldsSeq(history) {
		var nodes []placement.Node
		for _, id := range ids {
			nodes = append(nodes, placement.Node{ID: string(id), Weight: 1})
		}
		var err error
		if doc == nil {
			doc, err = placement.First(nodes, 3, "test")
		} else {
			doc, err = placement.NextLost(doc, nodes, lost, "test")
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	view, err := placementtest.NewView(doc, &placement.Snapshot{})
	if err != nil {
		t.Fatal(err)
	}
	return view
}

func roundOf(view *placement.View, said says) *Round {
	s := new(Layouts).NewRound(view, majority, func(slot int) bool { return slot == testSlot })
	for id, hold := range said {
		report := &wire.SlotReport{Node: id, Same: true}
		if hold != nil {
			report.Holds = []wire.SlotHold{*hold}
		}
		s.Add(report)
	}
	return s
}

func TestHasQuorum(t *testing.T) {
	for _, tt := range []struct {
		name, history string
		said          says
		want          bool
	}{
		{"two of three", "abc", says{"a": asPlaced, "b": asPlaced}, true},
		{"one of three", "abc", says{"a": asPlaced}, false},
		{"three of four", "abcd", says{"a": asPlaced, "b": asPlaced, "d": asPlaced}, true},
		{"two of four", "abcd", says{"a": asPlaced, "b": asPlaced}, false},
		{"one of two", "ab", says{"a": asPlaced}, false},
		{"a node that is copying", "abc abd", says{"a": asPlaced, "d": copying}, false},
		{"a node that has left", "abc abd", says{"a": asPlaced, "c": asPlaced}, false},
	} {
		if got := roundOf(viewOf(t, tt.history), tt.said).HasQuorum(); got != tt.want {
			t.Errorf("%s: HasQuorum() = %v, want %v", tt.name, got, tt.want)
		}
	}
}

func TestCovers(t *testing.T) {
	for _, tt := range []struct {
		history, nodes string
		since          uint64
		want           bool
	}{
		{"abc", "ab", 0, true},
		{"abc", "a", 0, false},
		{"abc", "abc", 1, false}, // the view is older than the caller's
		{"abc abd", "ab", 0, true},
		{"abc abd", "ad", 0, false},
		{"abc abd", "ad", 1, true},
		{"abc abd", "ac", 1, false},
		{"abc def", "abde", 0, true},
		{"abc def ghi", "abgh", 0, false},
	} {
		s := roundOf(viewOf(t, tt.history), nil)
		has := func(id string) bool { return strings.Contains(tt.nodes, id) }
		if byCount, _ := s.CoversByCount(tt.since, has); byCount != tt.want || s.Covers(tt.since, has) != tt.want {
			t.Errorf("%+v: CoversByCount = %v, Covers = %v", tt, byCount, s.Covers(tt.since, has))
		}
	}
}

func TestCoversLooksAtTheSlotsIfTooManyNodesAreMissing(t *testing.T) {
	s := roundOf(viewOf(t, "abcdef"), nil)
	has := s.View.ReplicaSet(testSlot).Has
	if byCount, _ := s.CoversByCount(0, has); byCount || !s.Covers(0, has) {
		t.Errorf("CoversByCount = %v, Covers = %v, want false and true", byCount, s.Covers(0, has))
	}
}

func TestGenerationAndIsBehind(t *testing.T) {
	for _, tt := range []struct {
		name       string
		said       says
		generation uint64
		behind     bool
	}{
		{"the move has ended", says{"a": asPlaced, "b": asPlaced}, 1, false},
		{"it hasn't begun", says{"a": inSyncBefore, "b": inSyncBefore}, 0, false},
		{"it is under way", says{"a": fencedOff, "b": fencedOff, "d": copying}, 0, false},
		{"another has followed", says{"a": inLaterEpoch, "b": asPlaced}, 0, true},
	} {
		s := roundOf(viewOf(t, "abc abd"), tt.said)
		if s.UncoveredSlots(); s.Generation() != tt.generation || s.IsBehind(testSlot) != tt.behind {
			t.Errorf("%s: Generation() = %d, IsBehind = %v, want %d and %v",
				tt.name, s.Generation(), s.IsBehind(testSlot), tt.generation, tt.behind)
		}
	}
}

func TestCopies(t *testing.T) {
	type counts struct {
		copies, silent, readOnly, spare int
		awaited                         string
	}
	all, moved := says{"a": asPlaced, "b": asPlaced, "c": asPlaced}, says{"d": copying, "e": copying, "f": copying}
	oneOld := says{"a": fencedOff, "d": copying, "e": copying}
	for _, tt := range []struct {
		name, history string
		said          says
		lost, full    []string
		behind        string
		writeQuorum   int
		want          counts
	}{
		{name: "all is well", history: "abc", said: all, want: counts{copies: 3, spare: 1}},
		{name: "a write needs all", history: "abc", said: all, writeQuorum: 3, want: counts{copies: 3}},
		{name: "one is down", history: "abc", said: says{"a": asPlaced, "b": asPlaced}, want: counts{copies: 2}},
		{name: "two are down", history: "abc", said: says{"a": asPlaced}, want: counts{copies: 1, silent: 1}},
		{name: "one disk is full", history: "abc", said: all, full: []string{"a"}, want: counts{copies: 3}},
		{name: "two disks are full", history: "abc", said: all, full: []string{"a", "c"},
			want: counts{copies: 3, readOnly: 1}},
		{name: "a handoff is under way", history: "abc def",
			said: says{"a": fencedOff, "b": fencedOff, "d": copying, "e": copying}, want: counts{copies: 2}},
		{name: "a node that has handed off stands in for no replica that is behind", history: "abc abd",
			said: says{"a": asPlaced, "b": asPlaced, "c": fencedOff, "d": asPlaced}, behind: "b", want: counts{copies: 2}},
		{name: "it lacks a majority", history: "abc def", said: oneOld,
			want: counts{copies: 1, silent: 1, awaited: "bc"}},
		{name: "those were given up", history: "abc def", said: oneOld, lost: []string{"b", "c"},
			want: counts{copies: 1}},
		{name: "nobody holds the slot", history: "abc def", said: moved, want: counts{silent: 1, awaited: "abc"}},
		{name: "it begins empty", history: "abc def", said: moved, lost: []string{"a", "b", "c"}},
	} {
		s := roundOf(viewOf(t, tt.history, tt.lost...), tt.said)
		for _, id := range tt.full {
			s.Parts[id].DiskFull = true
		}
		if tt.behind != "" {
			s.Parts[tt.behind].Condition = &wire.Condition{Behind: []int{testSlot}}
		}
		c := s.Copies(Writer{Quorum: tt.writeQuorum})
		got := counts{c.Slots[testSlot], c.Silent, c.ReadOnly, c.Spare, strings.Join(c.Awaited, "")}
		if got != tt.want || !slices.Equal(c.FullDisks, tt.full) {
			t.Errorf("%s: Copies = %+v with full disks %v, want %+v", tt.name, got, c.FullDisks, tt.want)
		}
	}
}

func TestSomeKey(t *testing.T) {
	for slot := range hashring.Slots {
		if got := hashring.SlotOf(SomeKey(slot)); got != slot {
			t.Fatalf("SomeKey(%d) is in slot %d", slot, got)
		}
	}
}
