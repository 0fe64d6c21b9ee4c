package listmerge

import "ringkv/hashring/protocol/wire"

// A Comparison decides whether nodes that have lost their change feeds may rejoin a Trail without a list.
//
// A *witness* is a node whose feed still reaches back to the Trail. A *newcomer* is one whose feed doesn't, usually
// because it has restarted. Each node sends one sum for each node of the other kind: of the keys and versions of all
// records, tombstones included, in the slots that both hold. A newcomer starts a new feed before it adds them up, and
// a witness names its changes afterwards. A newcomer rejoins at the start of its new feed if
//
//  1. its sums equal those of every witness that has answered,
//  2. every slot has such a witness, and
//  3. the witnesses and the newcomers that rejoin are a quorum of every slot.
//
// Take a record that the newcomer had when its feed started. By 1 and 2 a witness has it too, or a later one of that
// key. So the copy is no older, or else the witness names the key in this round. By 1 and 3 the record is on a quorum,
// so the read of that key finds it. After the round, the newcomer therefore holds nothing from before its position that
// is newer than the copy, which is what a Trail demands. A write that the newcomer has missed, or that it has and the
// witness has missed, makes the sums differ.
type Comparison struct {
	Witnesses, Newcomers wire.NodeSet
	// Answers are those with a cursor, by the node's index in the placement.
	Answers map[int]*wire.SlotReport
}

// Comparable reports whether the sums of an answer prove anything: they are one for each node of with, and the node
// holds its slots as the asker's placement says.
func Comparable(p *wire.SlotReport, with wire.NodeSet) bool {
	return p.Same && len(p.Sums) == len(with.Indexes())
}

// Rejoining returns the answers of the newcomers that may rejoin, if any do. All answers must be Comparable. s supplies
// the placement and the size of a quorum.
func (c *Comparison) Rejoining(s *Survey) (rejoining []*wire.SlotReport) {
	witnesses, agreeing := c.Witnesses.Indexes(), map[string]bool{}
	for _, i := range witnesses {
		if p := c.Answers[i]; p != nil {
			agreeing[p.Node] = true
		}
	}
	if !s.Touches(func(identity string) bool { return agreeing[identity] }) {
		return nil
	}
	for n, i := range c.Newcomers.Indexes() {
		newcomer := c.Answers[i]
		equal := newcomer != nil
		for w, j := range witnesses {
			equal = equal && (c.Answers[j] == nil || c.Answers[j].Sums[n] == newcomer.Sums[w])
		}
		if equal {
			rejoining, agreeing[newcomer.Node] = append(rejoining, newcomer), true
		}
	}
	if !s.Covers(s.View.Generation(), func(identity string) bool { return agreeing[identity] }) {
		return nil
	}
	return rejoining
}
