package wire

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
)

// This file defines the sums that stand for tombstones in the answer to a list, and for all records in the answer to
// ListOptions.Compare. Nodes and gateways must compute the same ones, so a change here needs a new version of the
// protocol. Package listmerge says what they prove.

// Summable reports whether rec is a tombstone that a sum may stand for, with this ListOptions.SumBefore. That is
// one of which a list only needs to know that a quorum has it: no ballot is above it, and it isn't ordered, so it
// isn't pending either.
func Summable(rec *record.Record, before record.Version) bool {
	return rec.Deleted && before.After(rec.Version) && !rec.Ballot.After(rec.Version) && !rec.Ordered()
}

// A Tally adds up the fingerprints of records, by the replica sets of their slots.
type Tally map[*placement.ReplicaSet]uint64

// Add adds the key and version of a record.
func (t Tally) Add(set *placement.ReplicaSet, rec *record.Record) {
	b := make([]byte, 0, 128) // enough for most keys
	b = binary.LittleEndian.AppendUint64(b, rec.Version.HLC)
	b = binary.LittleEndian.AppendUint64(b, rec.Version.Writer)
	t[set] += xxhash.Sum64(append(b, rec.Key...))
}

// Sums returns one sum for each node of doc, in that order: of the records of which it is a replica.
func (t Tally) Sums(doc *placement.Document) []uint64 {
	byIdentity := map[string]uint64{}
	for set, sum := range t {
		for _, identity := range set.Nodes {
			byIdentity[identity] += sum
		}
	}
	sums := make([]uint64, len(doc.Nodes))
	for i, n := range doc.Nodes {
		sums[i] = byIdentity[placement.Identity(n.ID, n.Disk)]
	}
	return sums
}

// A NodeSet is some nodes of a placement, as a bitmap of their indexes in placement.Document.Nodes.
type NodeSet string

// With returns the set with the node of index i added.
func (s NodeSet) With(i int) NodeSet {
	bits := make([]byte, max(len(s), i/8+1))
	copy(bits, s)
	bits[i/8] |= 1 << (i % 8)
	return NodeSet(bits)
}

// Indexes returns the indexes of the nodes in ascending order.
func (s NodeSet) Indexes() (indexes []int) {
	for i := range 8 * len(s) {
		if s[i/8]&(1<<(i%8)) != 0 {
			indexes = append(indexes, i)
		}
	}
	return indexes
}
