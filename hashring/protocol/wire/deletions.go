package wire

import (
	"errors"
	"slices"

	"ringkv/hashring/protocol/record"
)

// This file has the parts of the protocol for recursive deletes, which need version 13. Their steps are lists, since they need
// the same quorum of every slot. node/README.md has the design.

// MaxDeletions bounds the recursive deletes that a message names.
const MaxDeletions = 1024

var errRetiredDeletion = errors.New("this node takes no large recursive deletes of " + LastRelease + ": finish the upgrade")

// A DeletionStep is what a gateway tells a node about a recursive delete.
type DeletionStep uint8

const (
	// AnnounceDeletion makes the requests for its keys wait for its verdict. The report has DeletionReport.Newest.
	AnnounceDeletion DeletionStep = 1 + iota
	// CommitDeletion says that it has committed. The report has DeletionReport.Sweep.
	CommitDeletion
	// EndDeletion says that it has aborted, or that a quorum of each key has its tombstone. It gets no report.
	EndDeletion
)

// DeletionOptions is the part of a list that concerns recursive deletes.
type DeletionOptions struct {
	// Step, unless zero, is about Deletion, whose prefix is that of the list.
	Step     DeletionStep
	Deletion record.Deletion
	// NameAfter, with AnnounceDeletion and unless zero, asks for the keys with a later value in DeletionReport.Named.
	NameAfter record.Version
	// Seen has the versions of later values that aren't named, sorted.
	Seen []record.Version
	// NameLocked, with AnnounceDeletion, also asks for the keys that a session holds.
	NameLocked bool

	// Known has the IDs of deletions that other nodes have reported. The node applies them too before it answers.
	Known []record.Version
	// AsStored asks for the records as they are stored, whether a deletion has replaced them or not.
	AsStored bool
}

// A Sweep says how far a node has come with the tombstones of a deletion.
type Sweep uint8

const (
	Sweeping Sweep = iota
	Swept
	// SweepFails means that the node's last write of tombstones has failed. It keeps trying.
	SweepFails
)

// A DeletionReport is the part of a SlotReport that concerns recursive deletes.
type DeletionReport struct {
	// Standing has the deletions that the node has applied to a list, or that move with a slot, or for ListOptions.DiskState
	// those with tombstones left to write.
	Standing []StandingDeletion

	// Newest is at or above the versions and ballots of the prefix, and the times that history was read at.
	Newest record.Version
	// Named is sorted. If there are more such keys than a deletion can spare, NamesTooMany is set instead.
	Named        []string
	NamesTooMany bool

	Sweep Sweep
}

// A StandingDeletion is one that a node knows of, and that isn't finished.
type StandingDeletion struct {
	ID record.Version
	// Prefix is empty in the answer to an ordinary list.
	Prefix string
	// Written of Keys tombstones are on this node's disk. Both are only set for ListOptions.DiskState.
	Written, Keys int64
}

// DeletionIDs returns the IDs of p.Deletions.Standing.
func (p *SlotReport) DeletionIDs() (ids []record.Version) {
	if p.Deletions == nil {
		return nil
	}
	for _, d := range p.Deletions.Standing {
		ids = append(ids, d.ID)
	}
	return ids
}

func (o *DeletionOptions) size() int {
	if o == nil {
		return 0
	}
	size := len(o.Deletion.Prefix) + 16*(len(o.Known)+len(o.Seen))
	for _, key := range o.Deletion.Spared {
		size += 2 + len(key)
	}
	return size
}

func (c *codec) deletionOptions(o *DeletionOptions) {
	c.uint8((*uint8)(&o.Step))
	c.flags(&o.NameLocked, &o.AsStored)
	list(c, &o.Known, MaxDeletions, errMalformed, c.version)
	if o.Step == 0 {
		return
	}
	c.version(&o.Deletion.ID)
	c.string(&o.Deletion.Prefix)
	c.version(&o.Deletion.Version)
	list(c, &o.Deletion.Spared, record.MaxSparedKeys, errTooManyKeys, c.string)
	c.version(&o.NameAfter)
	list(c, &o.Seen, record.MaxSeenVersions, errMalformed, c.version)
	hasVersion := !o.Deletion.Version.IsZero()
	if c.reading && (o.Step > EndDeletion || hasVersion != (o.Step == CommitDeletion) || !slices.IsSorted(o.Deletion.Spared)) {
		c.fail(errMalformed)
	}
}

func (c *codec) deletionReport(r *DeletionReport) {
	list(c, &r.Standing, MaxDeletions, errMalformed, func(d *StandingDeletion) {
		c.version(&d.ID)
		c.string(&d.Prefix)
		c.int64(&d.Written)
		c.int64(&d.Keys)
	})
	c.version(&r.Newest)
	list(c, &r.Named, record.MaxSparedKeys, errTooManyKeys, c.string)
	c.flags(&r.NamesTooMany)
	c.uint8((*uint8)(&r.Sweep))
}
