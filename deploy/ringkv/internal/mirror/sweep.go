package mirror

import (
	"context"
	"slices"
	"strings"
)

// This file reads the changed keys of a catch-up from an export of the copy, where most keys of a range have changed, as
// after an undo. A catch-up goes through the keys in order, so one export serves all of its parts:
//
//	changed keys       b       k l m   o p q   s            z
//	read in the copy   singly  └── from the export ──┘ ends  singly

const (
	// The start of an export can take a time that grows with the copy. So a batch opens its first one only after it has read
	// minKeysBeforeSweep keys singly, and one in copyShareBeforeSweep of the copy's. Each further one takes twice as many.
	minKeysBeforeSweep   = 256
	copyShareBeforeSweep = 100
	// minSweptKeys is the least number of a part's keys for which an export is opened.
	minSweptKeys = 32
	// A sweep ends when its credit is used up. Each changed key adds lookUpCost, up to maxCredit. Each key of the export costs
	// 1, and 1 more for each creditBytes of an unchanged value.
	lookUpCost  = 8
	maxCredit   = 1024
	creditBytes = 4 << 10
)

// sweeps is what a batch knows about the density of its changes.
type sweeps struct {
	lookUps  int // how many keys the batch has read singly
	openedAt int // lookUps when the last export was opened
	credit   int
}

// sweep sets the before of those changes that an export brings cheaply, and returns the others.
func (r *run) sweep(ctx context.Context, b *batch, changes []*change) (rest []*change, _ error) {
	if b.hasPages { // they need the export
		return changes, nil
	}
	s := &b.sweeps
	defer func() { s.lookUps += len(rest) }()
	slices.SortFunc(changes, func(x, y *change) int { return strings.Compare(x.key, y.key) })
	after, first := b.target.position, 0
	for first < len(changes) && changes[first].key <= after {
		first++
	}
	isBehindExport := first > len(changes)/2 && len(changes) >= minSweptKeys // as in a second pass over the keys
	if !b.target.isOpen() || isBehindExport {
		isDue := s.lookUps >= max(minKeysBeforeSweep, r.at.Keys/copyShareBeforeSweep, 2*s.openedAt)
		if !isDue || len(changes) < minSweptKeys {
			return changes, nil
		}
		// A part also has the keys that clients have changed meanwhile, which lie anywhere before its range.
		first = len(changes) / 4
		after, s.openedAt, s.credit = changes[first-1].key, s.lookUps, maxCredit
	}
	rest, ahead := changes[:first:first], changes[first:]
	if len(ahead) == 0 {
		return rest, nil
	}
	for _, c := range ahead {
		c.before = entry{}
	}
	for now, err := range b.target.in(ctx, r, keyRange{after, ahead[len(ahead)-1].key}) {
		if err != nil {
			return nil, err
		}
		cost := 1 + int(now.valueBytes)/creditBytes
		for len(ahead) > 0 && ahead[0].key <= now.key { // the copy doesn't have those before now
			if ahead[0].key == now.key {
				ahead[0].before, cost = now.entry, 1
			}
			ahead, s.credit = ahead[1:], min(s.credit+lookUpCost, maxCredit)
		}
		s.credit -= cost
		if s.credit < 0 {
			b.target.close()
			return append(rest, ahead...), nil
		}
	}
	return rest, nil
}
