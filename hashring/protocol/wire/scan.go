package wire

import (
	"errors"
	"fmt"

	"ringkv/hashring"
)

// This file has the messages by which a new replica is prefilled: see node/handoff/prefill.go. A page that begins where
// the last one ended takes a round trip each. So the sender first gets an outline, and then asks for several of its
// ranges at a time:
//
//	OpScan, Outline           ──► ranges that end at "c", "k" and the last key
//	OpScan (…, "c"], OpScan ("c", "k"], OpScan ("k", …)   ──► a page of records each

// A Scan selects the records of an OpScan, together with Request.After.
type Scan struct {
	Slots   []int
	UpTo    string // the last key to send; empty for no bound
	Outline bool   // asks for SlotReport.Ranges in place of records
}

// A Range is a run of keys whose records fitted one answer to an OpScan when the node made its outline. It begins
// behind the previous range, or behind Request.After.
type Range struct {
	Last    string // empty if the range has all remaining keys
	Records int    // how many records a scan sends
	Bytes   int64  // the size of these records on the node's disk
	Omitted int64  // the size of the records that are too large for a scan
}

// MaxRanges is the most ranges in one answer.
const MaxRanges = 256

var (
	errScan   = fmt.Errorf("a scan must name 1 to %d slots", hashring.Slots)
	errRanges = errors.New("an outline has too many ranges, a malformed range, or the node's condition")
)

func (s *Scan) check() error {
	if s == nil || len(s.Slots) == 0 || len(s.Slots) > hashring.Slots {
		return errScan
	}
	if len(s.UpTo) > MaxKey {
		return errKeyLength
	}
	for _, slot := range s.Slots {
		if slot < 0 || slot >= hashring.Slots {
			return errSlot
		}
	}
	return nil
}

func (p *SlotReport) checkRanges() error {
	// Ranges share a flag with a member of the condition.
	if len(p.Ranges) > MaxRanges || (len(p.Ranges) > 0 && p.Condition != nil) {
		return errRanges
	}
	for _, r := range p.Ranges {
		if len(r.Last) > MaxKey || r.Records < 0 || r.Records > MaxList || r.Bytes < 0 || r.Omitted < 0 {
			return errRanges
		}
	}
	return nil
}

func (c *codec) scan(s *Scan) {
	c.flags(&s.Outline)
	c.string(&s.UpTo)
	list(c, &s.Slots, hashring.Slots, errScan, c.uint16)
}

func (c *codec) keyRange(r *Range) {
	c.string(&r.Last)
	c.uint16(&r.Records)
	c.int64(&r.Bytes)
	c.int64(&r.Omitted)
}
