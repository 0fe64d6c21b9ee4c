package coordinator

import (
	"context"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file finishes a transaction whose gateway has died or stalled. It sends what that gateway would have sent, so the
// cost is one read of the decision, and the transaction's last step.

// Settle makes sure that a quorum holds a record of key that isn't pending, and whose version is at least floor. If
// floor is the ID of a transaction, no later read finds the key pending on that transaction.
func (c *Coordinator) Settle(ctx context.Context, key string, floor record.Version) error {
	_, err := c.get(ctx, key, getOptions{floor: floor})
	return err
}

// AwaitsFinish reports whether some replica is known to hold a decision to commit a transaction, which Finish would settle and
// delete. That is no verdict. It transfers no value.
func (c *Coordinator) AwaitsFinish(ctx context.Context, id record.Version) bool {
	o, err := c.begin(ctx, record.DecisionKey(id))
	if err != nil {
		return false
	}
	found, err := o.queryQuorum(versionsOnly)
	return err == nil && record.VerdictOf(id, found.record) == record.Committed
}

// Finish completes a transaction that its gateway has abandoned. It aborts an undecided transaction. For a
// committed transaction, it stores the new values and then deletes the decision. A recursive delete needs further calls
// while the nodes are writing its tombstones.
func (c *Coordinator) Finish(ctx context.Context, id record.Version) error {
	verdict, changes, err := c.Outcome(ctx, id)
	if err != nil || verdict != record.Committed {
		return err
	}
	if len(changes) == 0 {
		d, err := c.DeletionOutcome(ctx, id)
		if err != nil || d == nil {
			return err
		}
		return c.finishDeletion(ctx, d)
	}
	var keys errgroup.Group
	keys.SetLimit(listReads)
	for _, key := range c.storeCommitted(ctx, id, changes) {
		keys.Go(func() error { return c.Settle(ctx, key, id) })
	}
	if err := keys.Wait(); err != nil {
		return err
	}
	return c.deleteFinished(ctx, id)
}

// storeCommitted sends the new values of a committed transaction in a batch, under its commit version. That needs no prepare,
// since the decision has fixed the record of that version. It returns the keys that have got no quorum.
func (c *Coordinator) storeCommitted(ctx context.Context, id record.Version, changes map[string]record.Record) (rest []string) {
	o := &register{call: c.newCall(ctx)}
	pending := &lineage.Parent{Version: record.BallotOf(id), Derived: true}
	var parts []part
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		rec := changes[key]
		o.key, o.set = key, nil
		o.refreshReplicaSet(nil)
		if o.set == nil || len(rec.Value) > MaxBatchedValue || !o.mayBatch(o.quorumSize) {
			rest = append(rest, key)
			continue
		}
		req := acceptOf(&rec, id)
		req.Base, req.Parent = id, pending
		parts = append(parts, o.newPart(&req, o.quorumSize))
	}
	c.runBatch(ctx, wire.OpAcceptBatch, parts, forQuorums)
	for i := range parts {
		if !parts[i].hasQuorum() {
			rest = append(rest, parts[i].req.Key)
		}
	}
	return rest
}

// deleteFinished is deleteDecision, but waits for a quorum. It takes no ballot, whose promise would store the decision again.
func (c *Coordinator) deleteFinished(ctx context.Context, id record.Version) error {
	o, err := c.begin(ctx, record.DecisionKey(id))
	if err != nil {
		return err
	}
	found, err := o.queryQuorum(versionsOnly)
	if err != nil || (!found.record.Exists() && found.isChosen(o.quorumSize)) {
		return err
	}
	a := o.newAttempt(wire.OpAccept, decisionTombstone(o.key, c.clock.Stamp(record.Later(id, o.highestSeen)), id))
	a.rewriteOnly = true
	if res := a.run(); res != committed {
		return a.failure(res)
	}
	return nil
}
