package coordinator

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"ringkv/gateway/internal/bulk"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring/capability"
	"ringkv/hashring/placement"
)

// This file creates many keys with two messages to each node. Each key has its own ballot, as in PutIf:
//
//	PREPARE a b c d ──► a majority has no value of a, b, c ──► ACCEPT a b c ──► a, b have a write quorum: created
//	                 '► a replica doesn't grant d: ErrNotBatched             '► c hasn't: its accept goes on alone
//
// Before its accept is sent, a key can be left to the caller, since a promise changes no value. Afterwards a replica
// may hold the record, so the key is left to the caller only once the accept is known to have had no effect.

// ErrNotBatched means that CreateBatch hasn't changed a key, and never will. It says nothing about the key's value.
var ErrNotBatched = errors.New("the key needs a write of its own")

// maxBatchPermits is the most write permits that a batch takes, so that a few large batches leave permits to clients.
const maxBatchPermits = 64

// A creation is the ballot of one key in a batch.
type creation struct {
	wire.Proposal
	index    int // among the caller's records
	replicas []placement.Replica
	tally
}

// A tally counts the votes on one key in one round.
type tally struct {
	need    int
	granted []string // ids of the replicas that have granted the proposal
	denied  bool     // some replica has voted against it
	pending int      // replicas that haven't responded
	inDoubt bool     // a request has failed in a way that may have stored the proposal
}

func (t *tally) hasQuorum() bool { return len(t.granted) >= t.need }

// isOpen reports whether the round should wait for more votes on the key.
func (t *tally) isOpen() bool {
	return !t.denied && !t.hasQuorum() && len(t.granted)+t.pending >= t.need
}

// CreateBatch stores each record whose key has no value, as PutIf would with that condition. It takes at most
// 256 records of different keys, with at most record.LargeValue bytes together. For each record it returns
// nil if it is stored, an error of Put, or ErrNotBatched. That is the result for a key that has a value, and in every
// unusual case, such as contention, a slot that moves, or a node without capability.BulkRecovery.
func (c *Coordinator) CreateBatch(ctx context.Context, recs []record.Record) []error {
	return c.CreateBatchIf(ctx, recs, func(record.Version) bool { return true })
}

// CreateBatchIf is CreateBatch with a check between the prepares and the accepts, like that of the function of Change.
// mayAccept gets the latest of the keys' ballots. If it returns false, each record gets ErrNotBatched.
func (c *Coordinator) CreateBatchIf(ctx context.Context, recs []record.Record,
	mayAccept func(latest record.Version) bool) []error {
	errs := make([]error, len(recs))
	for i, res := range c.createBatch(ctx, recs, mayAccept) {
		errs[i] = res.Err
	}
	return errs
}

func (c *Coordinator) createBatch(ctx context.Context, recs []record.Record,
	mayAccept func(latest record.Version) bool) []BatchResult {
	errs := slices.Repeat([]BatchResult{{Err: ErrNotBatched}}, len(recs))
	began := time.Now()
	keys := c.beginCreations(ctx, recs)
	// Under overload, the keys wait for admission one by one, so that they get no more than their client's share.
	permits := min(len(keys), maxBatchPermits)
	if permits == 0 || !c.writes.TryAcquire(permits) {
		return errs
	}
	c.opt.Metrics.ballots.Add(float64(len(keys)))
	c.collectVotes(ctx, wire.OpPrepareBatch, keys)
	keys = slices.DeleteFunc(keys, func(k *creation) bool { return !k.mayAccept() })
	if len(keys) > 0 && !mayAccept(keys[len(keys)-1].Record.Version) {
		keys = nil
	}
	author := record.AuthorOf(ctx)
	for _, k := range keys {
		ballot := k.Record.Version
		k.Record = recs[k.index]
		k.Record.Version, k.Record.Derived = ballot, true
		k.tally = tally{need: max(c.quorum(len(k.replicas)), c.opt.WriteQuorum), granted: k.granted[:0]}
		if author != nil {
			author.Writes(ballot)
		}
	}
	c.collectVotes(ctx, wire.OpAcceptBatch, keys)
	c.writes.Release(permits)

	var unfinished sync.WaitGroup
	for _, k := range keys {
		if k.hasQuorum() {
			errs[k.index] = BatchResult{Version: k.Record.Version}
		} else {
			unfinished.Go(func() { errs[k.index] = BatchResult{k.Record.Version, c.finishCreation(ctx, k)} })
		}
		c.opt.Metrics.observeWrite(began)
	}
	unfinished.Wait()
	return errs
}

// beginCreations returns the prepares of those records that a batch can take.
func (c *Coordinator) beginCreations(ctx context.Context, recs []record.Record) []*creation {
	view := c.view()
	if view == nil || ctx.Err() != nil {
		return nil
	}
	older := map[string]bool{}
	for _, member := range view.Members() {
		if member.Wire < capability.BulkRecovery {
			older[member.ID] = true
		}
	}
	author, o := record.AuthorOf(ctx), &register{call: c.newCall(ctx)}
	all, keys := make([]creation, len(recs)), make([]*creation, 0, len(recs))
	for i := range recs {
		o.key, o.set = recs[i].Key, nil
		o.refreshReplicaSet(nil)
		if o.set == nil || recs[i].Deleted || recs[i].Lock != nil || !o.isBatchable(older) {
			continue
		}
		ballot := c.clock.Stamp(record.Version{}).By(author)
		if o.followsFarDate(ballot) { // its response would have to wait: see commitWait
			continue
		}
		all[i] = creation{index: i, replicas: o.replicas,
			Proposal: wire.Proposal{ReplicaSet: o.set, Record: record.Record{Key: o.key, Version: ballot}},
			tally:    tally{need: majority(len(o.replicas)), granted: make([]string, 0, len(o.replicas))}}
		keys = append(keys, &all[i])
	}
	return keys
}

// isBatchable reports whether nothing is known that the key's ballot would have to wait for or check first. older has
// the nodes that don't know batches.
func (o *register) isBatchable(older map[string]bool) bool {
	responsive := 0
	for _, replica := range o.replicas {
		if older[replica.ID] || o.c.fullDisks.has(replica.ID) {
			return false
		}
		if replica.Passing && o.isResponsive(replica) {
			responsive++
		}
	}
	isContended := o.c.latches.has(o.key) || o.c.hotKeys.has(o.key)
	return responsive >= max(o.quorumSize, o.c.opt.WriteQuorum) && !isContended && !record.Reserved(o.key) &&
		len(o.knownStops()) == 0
}

// mayAccept reports whether a prepare has shown that the key has no value. As in decideAndAccept, the new value also
// needs a later Consul index than the tombstone.
func (k *creation) mayAccept() bool {
	return k.hasQuorum() && !k.denied && k.Record.Version.HLC > k.Parent.Version.HLC
}

// A nodeBatch is the part of a round that one node gets.
type nodeBatch struct {
	replica placement.Replica
	keys    []*creation
}

func (b *nodeBatch) request(ctx context.Context, op wire.Op) *wire.Request {
	req := &wire.Request{Op: op, Bulk: bulk.Is(ctx), Proposals: make([]wire.Proposal, len(b.keys))}
	for i, k := range b.keys {
		req.Proposals[i] = k.Proposal
	}
	return req
}

// splitByNode returns a batch for each replica that passes its health check, and counts its votes as pending.
func splitByNode(keys []*creation) (batches []*nodeBatch) {
	byID := map[string]*nodeBatch{}
	for _, k := range keys {
		for _, replica := range k.replicas {
			if !replica.Passing || replica.Addr == "" {
				continue
			}
			b := byID[replica.ID]
			if b == nil {
				b = &nodeBatch{replica: replica, keys: make([]*creation, 0, len(keys))}
				byID[replica.ID], batches = b, append(batches, b)
			}
			b.keys = append(b.keys, k)
			k.pending++
		}
	}
	return batches
}

// collectVotes runs one round for all keys, until no tally is open or the time is up. It repeats no request.
//
// After an accept, it also waits briefly for near nodes that no quorum needs. Otherwise the fastest nodes would set the
// pace of an import, and a slower node's queue would grow until it delays clients and drops writes.
func (c *Coordinator) collectVotes(ctx context.Context, op wire.Op, keys []*creation) {
	began, awaited := time.Now(), splitByNode(keys)
	replies := make(chan wire.Reply, len(awaited))
	for _, b := range awaited {
		c.peers.Send(b.replica.ID, b.replica.Addr, b.request(ctx, op), began.Add(c.timing.timeout), replies)
	}
	timer := time.NewTimer(c.timing.batchWait)
	defer timer.Stop()
	receive := func() bool {
		select {
		case reply := <-replies:
			c.fullDisks.note(&reply, began)
			if stop := reply.Response.Stop; stop != nil {
				c.stops.note(reply.Node, *stop)
			}
			i := slices.IndexFunc(awaited, func(b *nodeBatch) bool { return b.replica.ID == reply.Node })
			awaited[i].count(&reply)
			awaited = slices.Delete(awaited, i, i+1)
			return true
		case <-timer.C:
		case <-ctx.Done():
		}
		return false
	}
	for slices.ContainsFunc(keys, (*creation).isOpen) {
		if !receive() {
			return
		}
	}
	timer.Reset(c.timing.hedgeAfter)
	for op == wire.OpAcceptBatch && slices.ContainsFunc(awaited, c.isDueSoon) {
		if !receive() {
			return
		}
	}
}

// isDueSoon reports whether the node of b is near and alive.
func (c *Coordinator) isDueSoon(b *nodeBatch) bool {
	return !c.peers.Silent(b.replica.ID) && c.abilities.RoundTrip(b.replica.ID) < c.timing.hedgeAfter/2
}

// count adds a node's reply to the tallies of its keys.
func (b *nodeBatch) count(reply *wire.Reply) {
	resp := &reply.Response
	hasVotes := resp.Status == wire.OK && len(resp.Votes) == len(b.keys)
	mayBeStored := resp.Status == wire.OK || resp.Status == wire.Failed ||
		reply.Err != nil && !errors.Is(reply.Err, wire.ErrNotSent)
	for i, k := range b.keys {
		k.pending--
		switch {
		case !hasVotes:
			k.inDoubt = k.inDoubt || mayBeStored
		case !resp.Votes[i].Granted:
			k.denied = true
		default:
			k.granted = append(k.granted, reply.Node)
			if found := resp.Votes[i].Tombstone; found.Version.After(k.Parent.Version) {
				k.Parent = found
			}
		}
	}
}

// finishCreation continues an accept that has no write quorum yet as an ordinary attempt, which repeats it under the
// same ballot and finds out its outcome.
func (c *Coordinator) finishCreation(ctx context.Context, k *creation) error {
	o := &register{call: c.newCall(ctx), key: k.Record.Key, author: record.AuthorOf(ctx), highestSeen: k.Parent.Version,
		set: k.ReplicaSet, replicas: k.replicas, quorumSize: c.quorum(len(k.replicas))}
	o.role = writer
	o.refreshReplicaSet(nil)
	a := o.newAttempt(wire.OpAccept, k.Record)
	a.set, a.parent = k.ReplicaSet, new(k.Parent)
	a.accepted, a.stored, a.copyInDoubt = k.granted, len(k.granted) > 0, k.inDoubt || k.pending > 0
	o.maybeStored = !a.noEffect()
	switch res := a.run(); res {
	case committed:
		return nil
	case rejected:
		return ErrNotBatched
	default:
		return a.failure(res)
	}
}
