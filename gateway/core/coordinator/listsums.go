package coordinator

import (
	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring/protocol/record"
)

// This file decides when a list lets nodes send checksums (sums) in place of old tombstones. Package listmerge compares the
// sums. The nodes are asked for one range of keys up to three times:
//
//  1. With sums. Nodes that hold different slots end their pages at different keys, so the sums may differ.
//  2. With sums of the same range: up to where all pages have reached, and without skipping subfolders.
//  3. With all tombstones, so that any that a replica lacks are read. Later rounds of the list do the same.

// tombstoneSums tracks how a list asks the nodes for old tombstones: first as checksums, then as checksums over exactly
// the same range of keys, and finally one by one.
type tombstoneSums struct {
	off     bool             // the nodes must send each tombstone, rather than checksums, for the rest of the list
	unequal *listmerge.Round // the nodes' first answers for the current range, if their checksums differed
}

// prepare sets the options of s that make nodes send checksums in place of tombstones. That applies only to tombstones
// older than before, since newer ones may not have reached all replicas yet.
func (m *tombstoneSums) prepare(s *listmerge.Round, before record.Version) {
	if m.off {
		return
	}
	s.SumBefore = before
	if m.unequal != nil {
		s.UpTo, s.Separator = m.unequal.End(), ""
	}
}

// accept reports whether the nodes' checksums of tombstones agree in s, so that its keys are valid. If they don't, it
// makes the next try use checksums over equal ranges, or no checksums.
func (m *tombstoneSums) accept(s *listmerge.Round) bool {
	if s.SumsAgree() {
		return true
	}
	m.off, m.unequal = m.unequal != nil || !s.RangesMayDiffer(), s
	return false
}

// endRound resets the state when a list has finished one range of keys.
//
// In a list with a separator, nodes skip the rest of each subfolder, but the retry after unequal checksums skips
// nothing. Such a retry may advance the list by only one large subfolder. So if the range needed a retry, and its
// first answers had skipped keys, endRound turns checksums off for the rest of the list, which rules out further
// retries.
func (m *tombstoneSums) endRound() {
	m.off = m.off || (m.unequal != nil && len(m.unequal.Skipped) > 0)
	m.unequal = nil
}
