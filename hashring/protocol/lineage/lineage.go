// Package lineage tells what became of a write that lost a race.
//
// Say a gateway sends y under ballot 5. Replica A accepts it, but B and C have promised ballot 6 to
// another gateway, which may or may not have found y on A. By the time the first gateway looks, the
// key holds version 9. Whether y took effect depends on what 9 descends from:
//
//	3 ◄── 5 ◄── 6 ◄── 9     committed: 6 was built on 5
//	3 ◄──────── 6 ◄── 9     rejected: 6 was built on 3, so nobody has seen 5, or ever will
//
// So each accept names its Parent, replicas keep the recent ones in a Log, and the first gateway
// gives their Reports to Resolve. Nothing of this is on disk. What replicas have forgotten makes an
// outcome Unknown, and never wrong.
//
// The package does no I/O. Start reading at Resolve.
package lineage

import (
	"maps"
	"slices"

	"ringkv/hashring/protocol/record"
)

// A Parent is the record that a ballot found, and on which its own record was built.
type Parent struct {
	Version record.Version // the version under which the record was stored; zero if the key had none
	Derived bool           // a ballot wrote the record, so the chain of parents goes on
}

// ParentOf returns rec as the parent of a successor.
func ParentOf(rec record.Record) *Parent { return &Parent{rec.Version, rec.Derived} }

// A Link is what one replica knows of a version that a ballot wrote.
type Link struct {
	Version record.Version
	Parent  *Parent // nil if the replica got only a copy
	// Accepted says that the replica stored the version in the epoch of the write in question, and
	// had promised no later ballot.
	Accepted bool
}

// A Report is what one replica knows of a key, from the write in question on.
type Report struct {
	Links []Link
	// Complete says that Links has every such version that the replica has stored, that the replica
	// still acts in the epoch of the write, and that its write fence is below the write.
	Complete bool
	// Floor is the replica's newest version or ballot. It accepts nothing below that any more.
	Floor record.Version
}

// MaxLinks is the most links that a Report has.
const MaxLinks = 8192

// A Write is the one whose outcome is in question.
type Write struct {
	Version    record.Version
	Plain      bool // the write was sent without a ballot
	AskedFirst bool // a plain write whose version is above all that were acknowledged when it began
	Replicas   int  // size of the replica set to which it was sent
}

// An Outcome is what became of a write.
type Outcome int

const (
	Unknown   Outcome = iota // the reports don't tell; later ones may
	Committed                // the write took effect
	Rejected                 // the write has no effect, and never will
)

// descent is where the parents of a version lead.
type descent int

const (
	broken      descent = iota // to a version whose parent nobody has reported
	reaches                    // to the write
	skips                      // to a version below the write
	overwritten                // to a plain write above it
)

// Resolve returns the outcome of w. chosen is a record that a quorum has accepted, at or above w.
// The reports come from different replicas, and were made after that.
//
// A ballot finds every version that a quorum has accepted below it. So no such version lies between
// a record and its parent, and the parents of chosen decide, as far as they go back. If a plain write
// has cut them off, w took effect only if a quorum had accepted it or one of its descendants.
func Resolve(w Write, chosen record.Record, reports []Report) Outcome {
	t := newTree(w, reports)
	last := t.descentOf(ParentOf(chosen))
	switch {
	case last == reaches:
		return Committed
	case last == skips:
		return Rejected
	}
	// So many replicas that refuse a version keep it from every quorum.
	veto := w.Replicas - w.Replicas/2
	// A version that no report names is ruled out by replicas that have reached chosen. They also show
	// that the parents end at a real write: a GC watermark looks the same, but makes reports incomplete.
	certain := last == overwritten && count(reports, func(i int) bool {
		return reports[i].Complete && !chosen.Version.After(reports[i].Floor)
	}) >= veto
	// isRuledOut reports whether no quorum has accepted a version, or ever will.
	isRuledOut := func(v record.Version, n *node) bool {
		return count(reports, func(i int) bool {
			return reports[i].Complete && reports[i].Floor.After(v) && !slices.Contains(n.acceptedBy, i)
		}) >= veto
	}
	// The versions that a quorum may have accepted say what may have become of the write.
	var isSkipped, mayBeReached, mayBeSkipped bool
	for v, n := range t.nodes {
		isWrite := v == w.Version
		if n.descent == overwritten || v.After(chosen.Version) || w.Version.After(v) || (isWrite && w.Plain) {
			continue
		}
		switch isChosen := len(n.acceptedBy) > w.Replicas/2; {
		case isChosen && n.descent == reaches:
			return Committed
		case isChosen && n.descent == skips:
			return Rejected
		case !isRuledOut(v, n):
			mayBeReached = mayBeReached || n.descent != skips
			mayBeSkipped = mayBeSkipped || n.descent != reaches
		}
		isSkipped = isSkipped || n.descent == skips
	}
	// Replicas keep no links of plain writes. But no quorum accepts one that any ballot has skipped, since a majority has
	// promised that ballot without holding the write.
	mayBeChosen := mayBeReached || (w.Plain && !isSkipped)
	switch {
	case !certain:
		return Unknown
	case w.Plain && w.AskedFirst && !mayBeSkipped:
		// The write is linearized just before the plain write that replaced it: see replica.Overlapped. That is the place of its
		// version, where history shows it, only if no ballot in between has taken effect.
		return Committed
	case !mayBeChosen:
		return Rejected
	}
	return Unknown
}

func count(reports []Report, counts func(i int) bool) (n int) {
	for i := range reports {
		if counts(i) {
			n++
		}
	}
	return n
}

// A tree is the links of all reports together.
type tree struct {
	write Write
	nodes map[record.Version]*node
}

type node struct {
	parent     *Parent
	acceptedBy []int // indexes of reports
	descent    descent
}

func newTree(w Write, reports []Report) *tree {
	t := &tree{w, map[record.Version]*node{w.Version: {}}}
	for i, report := range reports {
		for _, link := range report.Links {
			n := t.nodes[link.Version]
			if n == nil {
				n = new(node)
				t.nodes[link.Version] = n
			}
			if link.Parent != nil {
				n.parent = link.Parent
			}
			if link.Accepted && !slices.Contains(n.acceptedBy, i) {
				n.acceptedBy = append(n.acceptedBy, i)
			}
		}
	}
	for _, v := range slices.SortedFunc(maps.Keys(t.nodes), record.Version.Compare) { // parents first
		switch n := t.nodes[v]; {
		case !v.After(w.Version):
			n.descent = t.descentOf(&Parent{Version: v, Derived: true})
		case n.parent != nil:
			n.descent = t.descentOf(n.parent)
		}
	}
	return t
}

func (t *tree) descentOf(p *Parent) descent {
	switch n := t.nodes[p.Version]; {
	// A GC watermark is never derived, and may have the version of a ballot that was only promised.
	case p.Version == t.write.Version && (p.Derived || t.write.Plain):
		return reaches
	case t.write.Version.After(p.Version):
		return skips
	case !p.Derived:
		return overwritten
	case n != nil:
		return n.descent
	}
	return broken
}
