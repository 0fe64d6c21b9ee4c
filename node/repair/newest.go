package repair

import (
	"context"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/replica"
)

// This file makes catching up cost what was missed. Missed writes are nearly always among the newest records of their
// slot, so those are compared first, until the digests agree.

// newestDepths says with how many of this node's newest records of a slot each comparison begins.
var newestDepths = []int{2, 16, 128}

// levelNewestFirst is level for one other replica. It compares the whole slot only if the newest records don't explain
// the difference.
func levelNewestFirst(ctx context.Context, r *replica.Replica, s slot, other string) error {
	for _, depth := range newestDepths {
		since := r.Store().BeforeNewest(s.number, depth)
		same, ok := levelSince(ctx, r, s, other, since)
		if ok && !same {
			same, ok = levelSince(ctx, r, s, other, since) // as a rule, this only finds that the digests agree now
		}
		if same {
			return nil
		}
		if !ok {
			break
		}
	}
	return level(ctx, r, s, []string{other}, wire.Request{Op: wire.OpHandoff, HeadOnly: true})
}

// levelSince reports whether the other replica has this node's digest. If it hasn't, it brings both to the newest of their
// records after a version. ok is false if only a comparison of the whole slot can help, which also reports any error.
func levelSince(ctx context.Context, r *replica.Replica, s slot, other string, since record.Version) (same, ok bool) {
	req := wire.Request{Op: wire.OpHandoff, HeadOnly: true, ReplicaSet: s.set, Slot: s.number, Since: since}
	withDigest := req
	withDigest.Digest = r.Digest(s.number)
	pages, err := pagesOf(ctx, r, []string{other}, withDigest)
	if err != nil {
		return false, false
	}
	if pages[other].Same {
		return true, true
	}
	own, err := pagesOf(ctx, r, []string{r.Self()}, req)
	if err != nil {
		return false, false
	}
	pages[r.Self()] = own[r.Self()]
	for node, p := range pages {
		if p.More {
			return false, false
		}
		// In a whole page, a key that is left out counts as deleted at the watermark. Here it may only be older.
		pages[node] = &wire.SlotReport{Records: p.Records, Damaged: p.Damaged}
	}
	keys, _ := pages.Keys()
	differ, lacked := differences(r, pages, keys)
	if r.Take(ctx, s.number, s.set, record.Version{}, differ) != nil {
		return false, false
	}
	r.Options().Metrics.Repaired("fetched", lacked)
	return false, push(ctx, r, s, differ) == nil
}
