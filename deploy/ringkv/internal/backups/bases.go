package backups

import (
	"context"
	"time"
)

// This file tells retention which backups a point in time depends on. As a rule, the next backup can take the place of one
// that is deleted, since change files lead back from it. That fails at a gap, and may where the saved folders change:
//
//	10:00 ──── 11:00 ──── 12:00 ── 12:20    (a gap)    13:00 ──── 14:00 ── a folder moves ── 15:00
//	                      stays                                   stays

// bases judges the backups of an inventory.
type bases struct {
	inv    *inventory
	chain  chain
	ends   map[int64]bool // the ends of the change files that backups have saved, in Unix seconds
	oldest time.Time      // earlier times have expired
}

func newBases(inv *inventory, files []changeFile, oldest time.Time) *bases {
	b := &bases{inv: inv, chain: chain{files: chainOf(files)}, ends: map[int64]bool{}, oldest: oldest}
	for _, f := range files {
		if !f.isInterim {
			b.ends[f.to.Unix()] = true
		}
	}
	return b
}

// isNeeded reports whether backup i may be the only base of a time that hasn't expired.
func (s *bases) isNeeded(ctx context.Context, i int) bool {
	b := s.inv.all[i]
	if s.chain.fileAt(b.time) < 0 {
		return false
	}
	end := s.chain.reach(b.time)
	for _, next := range s.inv.all[i+1:] {
		if next.time.After(end) {
			break
		}
		if !s.ends[next.time.Unix()] { // it may be no snapshot
			continue
		}
		if next.time.Before(s.oldest) {
			return false
		}
		if s.inv.labelOf(ctx, next); !next.isDamaged {
			return s.mayDifferInScope(ctx, b.time, next.time)
		}
	}
	return !end.Before(s.oldest)
}

// mayDifferInScope reports whether the change files of two times may be about different keys.
func (s *bases) mayDifferInScope(ctx context.Context, a, b time.Time) bool {
	var scopes []uint32
	for _, t := range []time.Time{a, b} {
		label, err := s.chain.files[s.chain.fileAt(t)].readLabel(ctx, s.inv.from.Place)
		if err != nil {
			return true
		}
		scopes = append(scopes, label.Scope)
	}
	return scopes[0] != scopes[1]
}
