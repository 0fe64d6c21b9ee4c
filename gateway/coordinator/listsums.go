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
//  3. With all tombstones, so that those which a replica lacks are read. The rest of the list does the same.

// A summing is the state of those attempts.
type summing struct {
	off     bool         // this list needs all tombstones
	unequal *merge.Round // the first attempt of this round, if its sums have differed
}

// prepare sets the options of an attempt. Tombstones from the version before on may still be on their way.
func (m *summing) prepare(s *merge.Round, before record.Version) {
	if m.off {
		return
	}
	if s.SumBefore = before; m.unequal != nil {
		s.UpTo, s.Separator = m.unequal.End(), ""
	}
}

// accept reports whether the keys of an attempt are valid, and otherwise chooses the next attempt.
func (m *summing) accept(s *merge.Round) bool {
	if s.SumsAgree() {
		return true
	}
	m.off, m.unequal = m.unequal != nil || !s.RangesMayDiffer(), s
	return false
}

// endRound forgets the attempts of a round. Only one round of a list goes without skipping, since each such round
// may pass just one large subfolder.
func (m *summing) endRound() {
	m.off = m.off || m.unequal != nil && len(m.unequal.Skipped) > 0
	m.unequal = nil
}
