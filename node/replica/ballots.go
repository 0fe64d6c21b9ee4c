package replica

import (
	"slices"

	"ringkv/gateway/lineage"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/node/store"
)

// This file serves wire.OpPrepareBatch and wire.OpAcceptBatch. The committer takes such a request as one item, and
// passes each key to batch.request as an ordinary prepare or accept. A key that would need more, such as a disk read
// or a copy from earlier replicas, isn't granted. Its coordinator then sends it on its own.

// enqueueProposals hands a batch of prepares or accepts to the committer.
func (r *Replica) enqueueProposals(req *wire.Request, respond func(wire.Response)) {
	it := &item{purpose: store.ForValues} // the reserve of a full disk is for single requests
	it.command = func(b *batch) wire.Response { return b.voteOnAll(req) }
	it.respond = func(resp wire.Response) {
		resp.Stop = r.stopOfAny(req.Proposals)
		respond(resp)
	}
	for i := range req.Proposals {
		it.size += len(req.Proposals[i].Record.Key) + len(req.Proposals[i].Record.Value)
	}
	r.enqueue(it)
}

// voteOnAll judges the proposals of req in order.
func (b *batch) voteOnAll(req *wire.Request) wire.Response {
	b.source = store.FromClient
	if req.Bulk {
		b.source = store.FromBulkJob
	}
	if len(b.records) == 0 { // judge has sized the map for one key
		b.records = make(map[string]int, len(req.Proposals))
	}
	b.out.Records = slices.Grow(b.out.Records, len(req.Proposals))
	votes := make([]wire.Vote, len(req.Proposals))
	for i := range req.Proposals {
		if req.Op == wire.OpPrepareBatch {
			votes[i] = b.voteOnPrepare(&req.Proposals[i])
		} else {
			votes[i] = b.voteOnAccept(&req.Proposals[i])
		}
	}
	return wire.Response{Status: wire.OK, Votes: votes}
}

// voteOnPrepare promises a ballot if the key has no record, or a tombstone that says nothing but its version. It
// leaves other keys as they are, since an open ballot would delay their readers.
func (b *batch) voteOnPrepare(p *wire.Proposal) wire.Vote {
	key := p.Record.Key
	if b.r.DiskFull() || b.isStopped(key) {
		return wire.Vote{}
	}
	own, known := b.heldUnlessValue(key)
	if !known || own.Exists() || own.Lock != nil {
		return wire.Vote{}
	}
	answer := b.request(&wire.Request{Op: wire.OpPrepare, ReplicaSet: p.ReplicaSet, Key: key, Ballot: p.Record.Version})
	if answer.Status != wire.OK {
		return wire.Vote{}
	}
	return wire.Vote{Granted: true, Tombstone: *lineage.ParentOf(answer.Record)}
}

// heldUnlessValue is batch.held without a disk read. known is false if the store has a value of the key, or a record
// that is damaged or not cached.
func (b *batch) heldUnlessValue(key string) (own record.Record, known bool) {
	if place, staged := b.records[key]; staged {
		return b.out.Records[place], true
	}
	h, found := b.r.store.Head(key)
	if !found {
		return own, true
	}
	if !h.Deleted && !h.Version.IsZero() {
		return own, false
	}
	own, err := b.r.storedIn(b.r.noWait, key, true)
	return own, err == nil
}

func (b *batch) voteOnAccept(p *wire.Proposal) wire.Vote {
	if b.needsDiskRead(p.Record.Key) {
		return wire.Vote{}
	}
	// The lineage log keeps the parent, so a pointer into the request would keep all of its values in memory.
	answer := b.request(&wire.Request{Op: wire.OpAccept, ReplicaSet: p.ReplicaSet, Key: p.Record.Key, Record: p.Record,
		Base: p.Parent.Version, Parent: new(p.Parent)})
	return wire.Vote{Granted: answer.Status == wire.OK}
}

// needsDiskRead reports whether the committer would wait for the disk in order to judge a write of key.
func (b *batch) needsDiskRead(key string) bool {
	if _, known := b.r.markedHead(key); known {
		return false
	}
	_, err := b.r.storedIn(b.r.noWait, key, false)
	return b.r.wouldWait(err)
}

// isStopped reports whether this node wants no new key of that name from the source of the item that is being judged.
func (b *batch) isStopped(key string) bool {
	stop := b.r.budget.StopOf(key)
	return stop != nil && !stop.Spared && (stop.All || b.source != store.FromBulkJob)
}

// stopOfAny returns Response.Stop for a batch: the first stop that doesn't spare its key.
func (r *Replica) stopOfAny(proposals []wire.Proposal) *wire.Stop {
	for i := range proposals {
		if stop := r.stopOf(proposals[i].Record.Key); stop != nil && !stop.Spared {
			return stop
		}
	}
	return nil
}
