package repair

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// This file decides which slots a backfill copies whole. In the others it skips the keys that never changed. A whole
// copy of all slots sends every current value once more, at backfillRate, so a few seconds of retries are worth it.

const (
	// digestRounds is how often digests are compared, since writes under way make some differ.
	digestRounds = 4
	// firstDigestPause doubles after each round. Without a pause, all rounds would meet the same write or fault.
	firstDigestPause = 250 * time.Millisecond
	// digestTime is after how long no further round begins. A hung node takes replica.AskTime in each.
	digestTime = 15 * time.Second
)

// A wholeReason says why a slot is copied whole. It appears in the log.
type wholeReason string

const (
	digestDiffers  wholeReason = "a replica's digest differs"
	notInSync      wholeReason = "a replica is not in sync"
	noStatus       wholeReason = "a replica does not respond"
	formerReplicas wholeReason = "only former replicas have the history"
)

// wholeSlots has the slots that are copied whole, with a reason for each.
type wholeSlots map[int]wholeReason

// String counts the slots by reason.
func (w wholeSlots) String() string {
	counts := map[wholeReason]int{}
	for _, reason := range w {
		counts[reason]++
	}
	var parts []string
	for _, reason := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%s: %d", reason, counts[reason]))
	}
	return strings.Join(parts, "; ")
}

// planCopy returns the slots that a backfill from since on has to copy whole. It changes the query of coverage.
func (b *Backfill) planCopy(ctx context.Context, slots map[int]time.Time, since time.Time, coverage *asof.Union) wholeSlots {
	whole := b.differingSlots(ctx, slots)
	coverage.Query.Filter = asof.Replaced // previous replicas can't use the filter
	for slot := range slots {
		if from, _, ok := coverage.KnownOf(slot); !ok || from.After(record.At(since)) {
			whole[slot] = cmp.Or(whole[slot], formerReplicas)
		}
	}
	return whole
}

// differingSlots returns the slots in which some other replica wasn't seen to have this node's digest. Elsewhere, a key
// of which a replica has only its current record needs no copy. But here that record may be one that this node never had:
//
//	A: k at 5     B: k at 6     D: k at 6     B and D copied 6 from C, and never had 5
func (b *Backfill) differingSlots(ctx context.Context, slots map[int]time.Time) wholeSlots {
	r, unseen := b.Replica, map[pair]wholeReason{}
	view := r.View()
	for slot := range slots {
		for _, other := range r.Others(view.ReplicaSet(slot)) {
			unseen[pair{slot, other}] = noStatus
		}
	}
	began, backoff := time.Now(), poll.Backoff{First: firstDigestPause, Last: digestTime}
	for round := 0; round < digestRounds && len(unseen) > 0 && time.Since(began) < digestTime; round++ {
		if round > 0 {
			poll.Pause(ctx, backoff.Next())
		}
		b.compareDigests(ctx, unseen)
	}
	whole := wholeSlots{}
	for at, reason := range unseen {
		whole[at.slot] = max(whole[at.slot], reason) // the same one in any order of the map
	}
	return whole
}

// compareDigests removes from unseen the replicas that have this node's digest, and updates the reasons of the others.
func (b *Backfill) compareDigests(ctx context.Context, unseen map[pair]wholeReason) {
	members := map[string]bool{}
	for at := range unseen {
		members[at.other] = true
	}
	told, _ := sharedStatuses(ctx, b.Replica, members) // a node that has failed is missing in told
	for at := range unseen {
		switch status, ok := told.of(at); {
		case told[at.other] == nil:
			unseen[at] = noStatus
		case !ok || !status.Current:
			unseen[at] = notInSync
		case status.Digest != b.Replica.Store().Digest(at.slot):
			unseen[at] = digestDiffers
		default:
			delete(unseen, at)
		}
	}
}
