package wire

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"time"

	"ringkv/hashring"
)

// This file has the messages of a list that reads snapshots which the nodes keep. Each is an OpList. node/README.md has
// the protocol.

const (
	// SnapshotIdleTime is how long a node keeps a snapshot for which no request comes.
	SnapshotIdleTime = 5 * time.Minute
	// SnapshotRenewal is the time between two KeepSnapshots of a list that is being read.
	SnapshotRenewal = 5 * time.Second
)

// A SnapshotStep says what a node does with a snapshot. All steps but the first get Rejected if it lacks that.
type SnapshotStep uint8

const (
	// TakeSnapshot replaces the list's snapshot by one of the present. It needs ListOptions.Follow. The report has no
	// SlotReport.Snapshot, and the node keeps none, unless the feed reaches back to ListOptions.Since.
	TakeSnapshot SnapshotStep = 1 + iota
	// CompareSnapshot asks for SlotReport.Records, as an ordinary list has them.
	CompareSnapshot
	// ReadSnapshot asks for SnapshotReport.Page. With ListOptions.OneKey, it asks for Response.Record instead.
	ReadSnapshot
	// KeepSnapshot only restarts SnapshotIdleTime.
	KeepSnapshot
	// CloseSnapshot ends the list's snapshot, whichever pass has taken it.
	CloseSnapshot
)

// SnapshotOptions name a snapshot, and the part of it that a request concerns.
type SnapshotOptions struct {
	Step SnapshotStep
	// List identifies the list, and Pass one of its snapshots. A node never replaces a snapshot by one of an earlier pass.
	List, Pass uint64
	// Slots has the slots to compare or read.
	Slots hashring.SlotSet
	// Merged has those of Slots that other nodes send, too. A page has their tombstones, and ends no subfolder at their keys.
	Merged hashring.SlotSet
	// PageKeys and PageBytes bound a page, up to MaxPageKeys and MaxPageBytes. Its last record may exceed PageBytes.
	PageKeys, PageBytes uint64
}

// A SnapshotReport answers a TakeSnapshot or a ReadSnapshot.
type SnapshotReport struct {
	// Changed has the slots in which the node has stored a key of the list since ListOptions.Since.
	Changed hashring.SlotSet
	// Unsettled has the slots with a key that is damaged, pending, or below a ballot that reads may not pass.
	Unsettled hashring.SlotSet
	// Occupied has the slots whose digest isn't zero, and Digests has those digests in order. If two nodes have the same
	// digest, their snapshots have the same keys and versions in that slot.
	Occupied hashring.SlotSet
	Digests  []uint64

	Page []byte // see PageReader
	Next string // Request.After for the next page; empty after the last one
}

// Digest returns the digest of a slot.
func (r *SnapshotReport) Digest(slot int) uint64 {
	if !r.Occupied.Has(slot) {
		return 0
	}
	before := bits.OnesCount64(r.Occupied[slot/64] & (1<<(slot%64) - 1))
	for _, word := range r.Occupied[:slot/64] {
		before += bits.OnesCount64(word)
	}
	return r.Digests[before]
}

func (o *SnapshotOptions) size() int {
	if o == nil {
		return 0
	}
	return 2 * hashring.Slots / 8
}

func (c *codec) snapshotOptions(o *SnapshotOptions) {
	c.uint8((*uint8)(&o.Step))
	c.uint64(&o.List)
	c.uint64(&o.Pass)
	c.slotSet(&o.Slots)
	c.slotSet(&o.Merged)
	c.uint64(&o.PageKeys)
	c.uint64(&o.PageBytes)
	if c.reading && (o.Step < TakeSnapshot || o.Step > CloseSnapshot) {
		c.fail(errMalformed)
	}
}

func (c *codec) snapshotReport(r *SnapshotReport) {
	c.slotSet(&r.Changed)
	c.slotSet(&r.Unsettled)
	c.slotSet(&r.Occupied)
	list(c, &r.Digests, hashring.Slots, errMalformed, c.uint64)
	c.string(&r.Next)
	if len(r.Digests) != r.Occupied.Len() || len(r.Next) > MaxKey+1 {
		c.fail(errMalformed)
	}
	if !c.reading {
		c.buf = append(binary.LittleEndian.AppendUint32(c.buf, uint32(len(r.Page))), r.Page...)
		return
	}
	if size := c.take(4); size != nil {
		r.Page = c.take(int(binary.LittleEndian.Uint32(size)))
	}
	if !c.owned {
		r.Page = bytes.Clone(r.Page)
	}
}

// slotSet takes one byte for an empty set.
func (c *codec) slotSet(s *hashring.SlotSet) {
	hasSlots := !s.IsEmpty()
	c.flags(&hasSlots)
	for i := 0; hasSlots && i < len(s); i++ {
		c.uint64(&s[i])
	}
}
