package wire

import (
	"errors"
	"fmt"
	"slices"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
)

// check returns why resp can't be sent to someone who accepts values of maxValue bytes, nil if it
// can.
func (resp *Response) check(maxValue int) error {
	if err := checkRecord(&resp.Record, maxValue); err != nil {
		return err
	}
	if err := checkReplicaSet(resp.ReplicaSet); err != nil {
		return err
	}
	for i := range resp.Parts {
		if err := resp.Parts[i].check(maxValue); err != nil {
			return err
		}
	}
	if resp.Report != nil {
		return resp.Report.check(maxValue)
	}
	return nil
}

// These bits are set in the status for Response.DiskFull, Response.Stop and SlotReport.Deletions, since all flags are taken.
const (
	diskFullBit  = 0x80
	stopBit      = 0x40
	deletionsBit = 0x10
	statusBits   = diskFullBit | stopBit | deletionsBit
)

// okWithParts is sent in place of OK if Response.Parts follows. Only the sender of a batch gets it.
const okWithParts = 0x20 | OK

// okAndOld is sent in place of OK for Response.IsOld. Only a request with AsksAge gets it.
const okAndOld = okWithParts + 1

// okWithSnapshot is sent in place of OK if SlotReport.Snapshot follows.
const okWithSnapshot = okAndOld + 1

// response names the fields of resp. Record.Key isn't one, since the asker knows it.
func (c *codec) response(resp *Response) {
	status := uint8(resp.Status)
	if resp.Status == OK && len(resp.Parts) > 0 {
		status = uint8(okWithParts)
	} else if resp.Status == OK && resp.IsOld {
		status = uint8(okAndOld)
	} else if resp.Status == OK && resp.Report != nil && resp.Report.Snapshot != nil {
		status = uint8(okWithSnapshot)
	}
	if resp.DiskFull {
		status |= diskFullBit
	}
	if resp.Stop != nil {
		status |= stopBit
	}
	if resp.Report != nil && resp.Report.Deletions != nil {
		status |= deletionsBit
	}
	if c.uint8(&status); c.reading {
		resp.Status, resp.DiskFull = Status(status&^statusBits), status&diskFullBit != 0
	}
	if c.reading && resp.Status == okAndOld {
		resp.Status, resp.IsOld = OK, true
	}
	if resp.Stop != nil || (c.reading && status&stopBit != 0) {
		c.stop(optional(c, &resp.Stop))
	}
	if Status(status&^statusBits) == okWithParts {
		if c.reading {
			resp.Status = OK
		}
		c.responseParts(resp)
	}
	hasRecord := !resp.Record.Version.IsZero() || !resp.Record.Ballot.IsZero()
	hasVersion, hasReport := !resp.Version.IsZero(), resp.Report != nil
	// Both flags at once stand for InTransaction.
	accepted := resp.EverHeld == HeldAccepted || resp.InTransaction
	never := resp.EverHeld == HeldNever || resp.InTransaction
	c.flags(&hasRecord, &hasVersion, &hasReport, &resp.Accepted, &resp.Collected, &accepted, &never,
		&resp.CaughtUp)
	c.replicaSet(&resp.ReplicaSet)
	detail := cutText(resp.Detail)
	c.string(&detail)
	if c.reading {
		resp.Detail = cutText(detail)
		switch {
		case accepted && never:
			resp.InTransaction = true
		case accepted:
			resp.EverHeld = HeldAccepted
		case never:
			resp.EverHeld = HeldNever
		}
		if hasReport {
			resp.Report = new(SlotReport)
		}
	}
	if hasReport && Status(status&^statusBits) == okWithSnapshot {
		c.snapshotReport(optional(c, &resp.Report.Snapshot))
		if c.reading {
			resp.Status = OK
		}
	}
	if hasReport {
		c.report(resp.Report)
	}
	if hasReport && status&deletionsBit != 0 {
		c.deletionReport(optional(c, &resp.Report.Deletions))
	}
	if hasVersion {
		c.version(&resp.Version)
	}
	if hasRecord {
		c.record(&resp.Record)
	}
}

// decodeResponse is to responses as decodeRequest is to requests.
func decodeResponse(
	body []byte, owned bool, maxValue int, known replicaSets, resp *Response,
) error {
	c := codec{buf: body, reading: true, owned: owned, known: known}
	c.response(resp)
	if err := c.end(); err != nil {
		return err
	}
	// Status of a later version: the write may have been stored.
	if resp.Status < OK || resp.Status > lastStatus {
		resp.Detail = cutText(fmt.Sprintf("unknown status %d: %s", resp.Status, resp.Detail))
		resp.Status = Failed
	}
	return resp.check(maxValue)
}

// Bounds of what one answer to a pull holds.
const (
	MaxPage    = 512  // records in a page of a slot
	MaxList    = 2048 // records in a page of a list
	MaxFeeds   = 2048 // change feeds in one OpFeeds
	MaxHistory = 128  // promised replica sets in a report
	maxPage    = MaxPage * (MaxKey + MaxType + 96)
)

var (
	errPageTooLong    = fmt.Errorf("a page has more than %d records", MaxList)
	errListLimit      = fmt.Errorf("a list asks for 1 to %d records", MaxList)
	errHistoryTooLong = fmt.Errorf("a slot's history has more than %d replica sets", MaxHistory)
	errEmptyPage      = errors.New("a page of a slot has no records, and says that there are more")
	errNoRecord       = errors.New("a record of a page has no key, or neither version nor ballot")
)

// check returns why p can't be sent to someone who accepts values of maxValue bytes, nil if it can.
func (p *SlotReport) check(maxValue int) error {
	switch {
	case len(p.Node) > MaxNodeID:
		return errNodeIDTooLong
	case len(p.Promised) > MaxHistory:
		return errHistoryTooLong
	case slices.Contains(p.Promised, nil):
		return errNoReplicaSet
	case len(p.Records) > MaxList:
		return errPageTooLong
	case p.More && len(p.Records) == 0:
		return errEmptyPage
	}
	if len(p.Damaged) > 0 {
		if err := checkKeys(p.Damaged); err != nil {
			return err
		}
	}
	for _, set := range append([]*placement.ReplicaSet{p.InSync}, p.Promised...) {
		if err := checkReplicaSet(set); err != nil {
			return err
		}
	}
	for i := range p.Records {
		r := &p.Records[i]
		if r.Key == "" || len(r.Key) > MaxKey || (r.Version.IsZero() && r.Ballot.IsZero()) {
			return errNoRecord
		}
		if err := checkRecord(r, maxValue); err != nil {
			return err
		}
	}
	return p.checkRanges()
}

// report names the fields of p.
func (c *codec) report(p *SlotReport) {
	damaged, slots, holds := len(p.Damaged) > 0, len(p.Slots) > 0, len(p.Holds) > 0
	cursor, ceiling, traced := p.Cursor != Cursor{}, !p.Ceiling.IsZero(), p.Lineage != nil
	sums, condition, proofs := len(p.Sums) > 0, p.Condition != nil, len(p.Proofs) > 0
	moved := p.Moved != nil
	extended := cursor || p.DiskFull || ceiling || traced || sums || condition || proofs || moved
	growth := condition && p.Condition.Growth != nil
	deleted := growth && p.Condition.Growth.Deleted != 0
	// All flags are taken. So the last one stands for ranges in a report without growth.
	lastFlag := deleted || len(p.Ranges) > 0
	// In the same way, the one before it stands for ages in a report without a condition.
	growth = growth || (p.Ages != nil && !condition)
	c.flags(&p.More, &p.Same, &damaged, &slots, &holds, &extended, &growth, &lastFlag)
	deleted = lastFlag && growth
	if lastFlag && !growth {
		list(c, &p.Ranges, MaxRanges, errRanges, c.keyRange)
		if len(p.Ranges) == 0 {
			c.fail(errMalformed)
		}
	}
	if extended {
		c.flags(&cursor, &p.DiskFull, &ceiling, &traced, &sums, &condition, &proofs, &moved)
	}
	if moved {
		if c.uint64(&p.Epoch); c.reading {
			p.Moved = []int{}
		}
		list(c, &p.Moved, MaxFeeds, errMalformed, c.uint16)
	}
	if proofs {
		list(c, &p.Proofs, hashring.Slots, errMalformed, c.proof)
	}
	if condition {
		c.condition(optional(c, &p.Condition))
	}
	switch {
	case growth && !condition && deleted:
		c.fail(errMalformed)
	case growth && !condition:
		c.ages(optional(c, &p.Ages))
	case growth:
		c.growth(optional(c, &p.Condition.Growth))
		if deleted {
			c.int64(&p.Condition.Growth.Deleted)
		}
	}
	if cursor {
		c.cursor(&p.Cursor)
		c.uint64(&p.Epoch)
	}
	if ceiling {
		c.version(&p.Ceiling)
	}
	if traced {
		c.lineage(optional(c, &p.Lineage))
	}
	if sums {
		list(c, &p.Sums, hashring.Slots, errMalformed, c.uint64)
	}
	c.string(&p.Node)
	c.replicaSet(&p.InSync)
	c.version(&p.Fence)
	c.version(&p.Watermark)
	promised := uint8(len(p.Promised))
	if c.uint8(&promised); c.reading {
		p.Promised = make([]*placement.ReplicaSet, promised)
	}
	for i := range p.Promised {
		c.replicaSet(&p.Promised[i])
	}
	if !c.reading { // growing by appends would copy a page several times
		c.buf = slices.Grow(c.buf, p.leastBytes())
	}
	c.owned = false // copy the values, or one would keep the whole page in memory
	list(c, &p.Records, MaxList, errPageTooLong, func(r *record.Record) {
		c.string(&r.Key)
		c.record(r)
		c.valueInPlace()
	})
	if damaged {
		list(c, &p.Damaged, MaxPage, errTooManyKeys, c.string)
	}
	if slots {
		list(c, &p.Slots, hashring.Slots, errMalformed, func(s *SlotStatus) {
			c.uint16(&s.Slot)
			c.uint64(&s.InSync)
			c.flags(&s.Current)
			c.version(&s.Watermark)
			c.uint64(&s.Digest)
		})
	}
	if holds {
		list(c, &p.Holds, hashring.Slots, errMalformed, func(h *SlotHold) {
			c.uint16(&h.Slot)
			c.flags(&h.Whole)
			c.uint64(&h.Promised)
			c.uint64(&h.Since)
		})
	}
}

// leastBytes returns the encoded size of the records and holds, without the members that few records have.
func (p *SlotReport) leastBytes() int {
	const recordBytes, holdBytes = 25, 19
	size := len(p.Records)*recordBytes + len(p.Holds)*holdBytes
	for i := range p.Records {
		r := &p.Records[i]
		size += len(r.Key) + len(r.Type) + len(r.Value)
	}
	return size
}

func (c *codec) lineage(r *lineage.Report) {
	c.flags(&r.Complete)
	c.version(&r.Floor)
	list(c, &r.Links, lineage.MaxLinks, errMalformed, func(link *lineage.Link) {
		parent := link.Parent != nil
		c.flags(&link.Accepted, &parent)
		if c.version(&link.Version); parent {
			c.parent(optional(c, &link.Parent))
		}
	})
}
