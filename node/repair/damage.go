package repair

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/replica"
	"ringkv/node/store"
)

// damage repairs corrupt records, which a read or the store's daily scrub has found. Say k was
// written at 5, on A and B, and a bit flips in A's copy. A refuses requests for k, and for no other
// key. Then A asks B and C to promise ballot 9, learns of 5 from B, and stores that value again at
// 9, on all three.
//
// The ballot is what makes it safe. A has forgotten what it promised for k, and a write that A had
// accepted may still be on its way to B. From now on all three refuse everything below 9.
//
// So 9 must be above all that A has forgotten. That is no later than clocks may differ, which is
// why nothing is repaired right after a start.
type damage struct {
	r            *replica.Replica
	voidRewrites func(key string, versions ...record.Version) // see Options; may be nil
	began        time.Time
	clean        int                       // Stats().Damaged when a round last left nothing to repair
	above        map[string]record.Version // by key: the version that rejected its last ballot
}

func (d *damage) round(ctx context.Context) error {
	found := d.r.Store().Stats().Damaged
	if found == d.clean || d.r.Options().Clock == nil ||
		time.Since(d.began) < d.r.Options().MaxSkew {
		return nil
	}
	var problem error
	left := false
	for slot := range hashring.Slots {
		s := d.r.State(slot)
		if s == nil || d.r.Store().Plain(slot) {
			continue
		}
		var keys []string
		err := d.r.Store().Heads(slot, "", func(key string, h store.Head) bool {
			if h.Damaged {
				keys = append(keys, key)
			}
			return true
		})
		if left = left || len(keys) > 0 || err != nil; err != nil {
			return err
		}
		if !s.Promised.Has(d.r.Self()) {
			continue // the slot will be freed, or come back
		}
		for _, key := range keys {
			if err := d.restore(ctx, slot, s.Promised, key); err != nil {
				problem = fmt.Errorf("can't repair key %q yet: %w", key, err)
			}
		}
	}
	if !left {
		d.clean = found
	}
	return problem
}

// restore stores the newest value that other replicas hold again, under a higher version.
func (d *damage) restore(ctx context.Context, slot int, set *placement.ReplicaSet,
	key string) error {
	others := d.r.Others(set)
	if len(others) == 0 {
		return errors.New("no other node holds a copy")
	}
	head, _ := d.r.Store().Head(key) // the index still has the damaged record's version
	above := record.Later(d.above[key], head.Version)
	ballot := d.r.Options().Clock.Next(above)
	var newest record.Record
	promised := 0
	var problem error
	for _, other := range others {
		req := &wire.Request{Op: wire.OpPrepare, ReplicaSet: set, Key: key, Ballot: ballot,
			Base: above}
		resp, err := d.r.Ask(ctx, other, req)
		if err != nil {
			d.above[key] = record.Later(d.above[key], resp.Version)
			problem = err
			continue
		}
		newest = record.Newer(newest, resp.Record)
		promised++
	}
	// Maybe only this replica and one other hold the newest write. Of three, both others must
	// answer.
	if promised < min(len(set.Nodes)/2+1, len(others)) {
		return fmt.Errorf("%w. Start what is down, or see \"Damaged records\" in the manual", problem)
	}
	rec := newest
	rec.Key, rec.Version, rec.Ballot, rec.Derived = key, ballot, record.Version{}, true
	rec.Origin, rec.Deleted = newest.Known(), !newest.Exists()
	if newest.Collided() {
		if rec.Origin = newest.Version.Reindexed(); ballot.HLC <= rec.Origin.HLC {
			d.above[key] = rec.Origin
			return errors.New("the ballot has to be later")
		}
	}
	if err := d.r.Replace(ctx, slot, set, rec); err != nil {
		return err
	}
	delete(d.above, key)
	d.r.Options().Metrics.Repaired("damage", 1)
	accepted := 1 // by this node
	for _, other := range others {
		req := &wire.Request{Op: wire.OpAccept, ReplicaSet: set, Key: key, Record: rec, Base: above,
			Parent: lineage.ParentOf(newest)}
		if _, err := d.r.Ask(ctx, other, req); err == nil { // anti-entropy catches up a replica that misses it
			accepted++
		}
	}
	if accepted <= len(set.Nodes)/2 && d.voidRewrites != nil {
		missed := []record.Version{ballot}
		if newest.Collided() {
			missed = append(missed, rec.Origin)
		}
		d.voidRewrites(key, missed...)
	}
	return nil
}
