package coordinator

import (
	"ringkv/gateway/internal/merge"
	"ringkv/gateway/record"
)

// This file decides when a list lets nodes send sums in place of old tombstones. Package merge checks them. A round
// takes up to three attempts:
//
//  1. With sums. Nodes that hold different slots end their pages at different keys, so the sums may differ.
//  2. With sums of the same range: up to where all pages have reached, and without skipping subfolders.
//  3. With all tombstones, so that any that a replica lacks are read. Later rounds of the list do the same.

// tombstoneSums tracks which of three attempts a list round is in: with sums of tombstones, with sums over an equal
// range, or with all tombstones.
type tombstoneSums struct {
	off     bool         // this list needs all tombstones
	unequal *merge.Round // the first attempt of this round, if its sums have differed
}

// prepare sets the summing options of the attempt s. Only tombstones older than the version before are summed,
// since newer tombstones may not have reached all replicas yet.
func (m *tombstoneSums) prepare(s *merge.Round, before record.Version) {
	if m.off {
		return
	}
	s.SumBefore = before
	if m.unequal != nil {
		s.UpTo, s.Separator = m.unequal.End(), ""
	}
}

// accept reports whether the nodes' tombstone sums agree in the attempt s, which makes its keys valid. If they
// don't, it selects the next kind of attempt.
func (m *tombstoneSums) accept(s *merge.Round) bool {
	if s.SumsAgree() {
		return true
	}
	m.off, m.unequal = m.unequal != nil || !s.RangesMayDiffer(), s
	return false
}

// endRound resets the attempts at the end of a list round. Only one round of a list may go without skipping
// subfolders, since each such round may advance past just one large subfolder.
func (m *tombstoneSums) endRound() {
	m.off = m.off || m.unequal != nil && len(m.unequal.Skipped) > 0
	m.unequal = nil
}
