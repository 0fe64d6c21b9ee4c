package listmerge

import (
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// snapshotRounds makes the rounds of three nodes, of which the first few respond.
type snapshotRounds struct {
	view    *placement.View
	layouts Layouts
}

func newSnapshotRounds(t *testing.T) *snapshotRounds {
	doc, err := placement.First([]placement.Node{{ID: "a", Weight: 1}, {ID: "b", Weight: 1}, {ID: "c", Weight: 1}}, 3, "test")
	if err != nil {
		t.Fatal(err)
	}
	view, err := placementtest.NewView(doc, new(placement.Snapshot))
	if err != nil {
		t.Fatal(err)
	}
	return &snapshotRounds{view: view}
}

func (r *snapshotRounds) round(answers int, change func(i int, p *wire.SlotReport)) *Round {
	s := r.layouts.NewRound(r.view, majority, func(int) bool { return true })
	for i, identity := range s.Identities()[:answers] {
		p := &wire.SlotReport{Node: identity, Same: true, Snapshot: new(wire.SnapshotReport)}
		change(i, p)
		s.Add(p)
	}
	return s
}

func TestASlotWithRecordsHasChangedIfANodeHasCaughtUpInIt(t *testing.T) {
	for _, hasRecords := range []bool{false, true} {
		r, marks := newSnapshotRounds(t), Marks{}
		marks.Note(r.round(2, func(i int, p *wire.SlotReport) {
			if i == 0 {
				p.Holds = []wire.SlotHold{{Slot: 5}}
			}
		}))
		next := r.round(2, func(_ int, p *wire.SlotReport) {
			if hasRecords {
				p.Snapshot.Occupied.Add(5)
				p.Snapshot.Digests = []uint64{1}
			}
		})
		if isQuiet := next.Unchanged(marks) != nil; isQuiet == hasRecords {
			t.Errorf("with records %v, the pass is quiet: %v", hasRecords, isQuiet)
		}
	}
}

func TestTheFloorOfADisputedKeyNeedsAQuorumWithoutDamage(t *testing.T) {
	ballot := record.Version{HLC: 9}
	for answers, wantsFloor := range map[int]bool{2: false, 3: true} {
		r, marks := newSnapshotRounds(t), Marks{}
		fill := func(i int, p *wire.SlotReport) {
			p.Snapshot.Unsettled.Add(hashring.SlotOf("k"))
			p.Records = []record.Record{{Key: "k", Version: record.Version{HLC: 5}, Ballot: ballot}}
			if i == 0 {
				p.Records[0] = record.Record{Key: "k", Ballot: unusable}
			}
		}
		marks.Note(r.round(answers, fill))
		if floor, ok := r.round(answers, fill).Unchanged(marks).Floor("k"); floor != ballot || ok != wantsFloor {
			t.Errorf("with %d answers, Floor = %v, %v", answers, floor, ok)
		}
	}
}
