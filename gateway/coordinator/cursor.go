package coordinator

import (
	"math"
	"slices"
	"strings"

	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// A Cursor says how far a cached copy of a folder has followed the nodes. It is immutable.
//
// For each node in feeds, this holds: whatever the node had stored at its position is no newer than
// the copy, or is among the feed's unsettled records. A write that was acknowledged since is on a
// majority of some replica set. So if the nodes that answer include a majority of every replica
// set that may have acknowledged writes, one of them names it.
type Cursor struct {
	feeds map[string]feed // position in each node's change feed, by placement.Identity

	// generation is the oldest placement whose replica sets may still acknowledge writes.
	generation uint64
	// epoch is the latest that a node has promised. A view before that lacks replica sets.
	epoch uint64

	recheck, ordered bool
}

// A feed is a position in the change feed of one node.
type feed struct {
	at wire.Cursor

	// unsettled are records that the node has, and that are newer than what a quorum had when their
	// keys were read. Such a write may yet reach a quorum, and the node won't name it again. So its
	// key is read each time, until that has happened or the node names a later change.
	unsettled []record.Record
}

// maxUnsettled is the number of unsettled records with which a node's feed is given up.
const maxUnsettled = 256

// Recheck reports whether the folder may change although none of the nodes in ReadOptions.From
// stores anything, or promises an epoch above the generation that the gateway knew before the read.
// Watches on these nodes aren't enough then: the folder has to be polled.
func (c *Cursor) Recheck() bool { return c != nil && c.recheck }

// Ordered is Page.Ordered for the Cursor of a Scan.
func (c *Cursor) Ordered() bool { return c != nil && c.ordered }

// unusable is a ballot above every version, so a record that has it never settles a key. Nodes send
// it without a version for a record that they can't read.
var unusable = record.Version{HLC: math.MaxUint64}

// unsettled returns the records of a node's answer that are newer than the settled keys, or may be.
// Both are sorted.
func unsettled(records []record.Record, keys []Entry) (newer []record.Record) {
	for i := range records {
		rec := &records[i]
		for len(keys) > 0 && keys[0].Key < rec.Key {
			keys = keys[1:]
		}
		if len(keys) == 0 { // the remaining records belong to the next list round
			break
		}
		if rec.Version.After(keys[0].Stored) || rec.Version.IsZero() && rec.Ballot == unusable {
			newer = append(newer, record.Record{Key: rec.Key, Version: rec.Version,
				Deleted: rec.Deleted, Origin: rec.Origin, Ballot: unusable})
		}
	}
	return newer
}

// with returns the records that a node has named, and its unsettled ones of other keys, sorted.
func (f feed) with(named []record.Record) []record.Record {
	if len(f.unsettled) == 0 {
		return named
	}
	all := slices.Concat(named, f.unsettled)
	slices.SortStableFunc(all, func(a, b record.Record) int { return strings.Compare(a.Key, b.Key) })
	return slices.CompactFunc(all, func(a, b record.Record) bool { return a.Key == b.Key })
}

// covers reports whether some nodes include a quorum of every replica set that was in force in the
// view's placement, or in an earlier one back to that generation.
func (c *Coordinator) covers(view *placement.View, generation uint64,
	has func(identity string) bool) bool {
	if enough, known := c.coversByCount(view, generation, has); enough || !known {
		return enough
	}
	for slot := range hashring.Slots { // the missing nodes may share no slot, as in one zone
		if !c.opt.Only(slot) {
			continue
		}
		for _, set := range slices.Backward(view.History(slot)) {
			there := 0
			for _, identity := range set.Nodes {
				if has(identity) {
					there++
				}
			}
			if there < c.quorum(len(set.Nodes)) {
				return false
			}
			if set.Epoch <= generation {
				break
			}
		}
	}
	return true
}

// coversByCount is covers without a look at the slots: each placement lacks no more nodes than any
// replica set can spare. known is false if the view doesn't have all of these placements.
func (c *Coordinator) coversByCount(view *placement.View, generation uint64,
	has func(identity string) bool) (enough, known bool) {
	doc := view.Document()
	if doc.Generation < generation || doc.Generation-generation > uint64(len(doc.Log)) {
		return false, false
	}
	spares := func(nodes []placement.Node, replicas int) bool {
		n := min(replicas, len(nodes))
		spare := n - c.quorum(n)
		for _, node := range nodes {
			if !has(placement.Identity(node.ID, node.Disk)) {
				spare--
			}
		}
		return spare >= 0
	}
	enough = spares(doc.Nodes, doc.Replicas)
	for i, earlier := range doc.Log[:doc.Generation-generation] { // the latest comes first
		if earlier.Generation != doc.Generation-1-uint64(i) { // the log has a gap
			return false, false
		}
		enough = enough && spares(earlier.Nodes, earlier.Replicas)
	}
	return enough, true
}
