package coordinator

import (
	"context"
	"errors"
	"slices"
	"time"

	"ringkv/hashring/base/reqtrace"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file runs one round for many keys: it sends each node one message with the requests of its keys, and counts the
// responses for each key. It neither hedges nor repeats a request, so a key without a quorum has to go on alone.

// MaxBatchedValue is the largest value that a batch stores. For larger ones, the messages are a small part of the cost.
const MaxBatchedValue = 16 << 10

// A part is one key's request in a round, with the responses to it.
type part struct {
	req      *wire.Request
	replicas []placement.Replica
	need     int // how many replicas have to grant the request

	granted   []string   // the replicas that have responded with OK
	denied    bool       // some replica has responded otherwise
	lacksRoom bool       // some replica has no room for the value in its response, or on its disk
	pending   int        // how many replicas haven't responded
	inDoubt   bool       // a request has failed in a way that may have stored the record
	found     quorumRead // what the replicas that have granted a prepare hold
	stopped   bool       // one of those replicas wants no new key of this name

	// nodes is the memory of granted and found.accepted, for up to three replicas.
	nodes [2][3]string
}

// newPart returns the part of the operation's key.
func (o *register) newPart(req *wire.Request, need int) part {
	req.ReplicaSet, req.Key = o.set, o.key
	return part{req: req, replicas: o.replicas, need: need}
}

func (p *part) hasQuorum() bool { return len(p.granted) >= p.need }

func (p *part) isAnswered() bool { return p.denied || len(p.granted) > 0 }

// isPromised reports whether a prepare has its quorum, and no replica is known to object.
func (p *part) isPromised() bool { return p.hasQuorum() && !p.denied }

// isOpen reports whether the round should wait for more responses about the key.
func (p *part) isOpen() bool {
	return !p.denied && !p.hasQuorum() && len(p.granted)+p.pending >= p.need
}

// mayBatch reports whether a batch can be expected to get so many responses about the operation's key.
func (o *register) mayBatch(need int) bool {
	responsive := 0
	for _, replica := range o.replicas {
		if o.c.fullDisks.has(replica.ID) {
			return false
		}
		if replica.Passing && o.isResponsive(replica) {
			responsive++
		}
	}
	return responsive >= need && !o.c.opt.IsGateClosed()
}

// A chunk is as many parts as fit into a message.
type chunk struct {
	parts   []part
	awaited []*nodeBatch
	replies chan wire.Reply
}

// A nodeBatch is what one node gets of a chunk.
type nodeBatch struct {
	replica placement.Replica
	parts   []*part
	req     wire.Request
}

// A batchRound is the state of runBatch.
type batchRound struct {
	c     *Coordinator
	ctx   context.Context
	began time.Time
	timer *time.Timer
	// isOver says that the time is up, or that the context has ended.
	isOver bool
}

// An awaited says whose responses a round waits for.
type awaited int

const (
	forQuorums awaited = iota
	// forAllReplicas then waits briefly for the other replicas, unless they are silent or farther away.
	forAllReplicas
)

// runBatch runs one round for all parts, until none is open or the time is up.
func (c *Coordinator) runBatch(ctx context.Context, op wire.Op, parts []part, wait awaited) {
	if len(parts) == 0 {
		return
	}
	r := batchRound{c: c, ctx: ctx, began: time.Now(), timer: time.NewTimer(c.timing.batchWait)}
	defer r.timer.Stop()
	var chunks []chunk
	for len(parts) > 0 {
		n := chunkLength(parts)
		chunks = append(chunks, r.send(op, parts[:n]))
		parts = parts[n:]
	}
	for i := range chunks {
		ch := &chunks[i]
		for j := range ch.parts {
			r.receiveWhile(ch, ch.parts[j].isOpen)
		}
	}
	if wait == forQuorums {
		return
	}
	took := time.Since(r.began)
	r.timer.Reset(min(max(c.timing.hedgeAfter, 2*took), c.timing.maxHedgeGrace))
	isDueSoon := func(b *nodeBatch) bool {
		return !c.peers.Silent(b.replica.ID) && c.peers.RoundTrip(b.replica.ID) < took+c.timing.hedgeAfter/2
	}
	for i := range chunks {
		ch := &chunks[i]
		r.receiveWhile(ch, func() bool { return slices.ContainsFunc(ch.awaited, isDueSoon) })
	}
}

// chunkLength returns how many of the first parts fit into a message.
func chunkLength(parts []part) int {
	parts = parts[:min(len(parts), wire.MaxParts)]
	size := 0
	for i := range parts {
		size += len(parts[i].req.Key) + len(parts[i].req.Record.Value)
		if i > 0 && size > wire.MaxPartBytes {
			return i
		}
	}
	return len(parts)
}

// send sends each replica that passes its health check the parts of its keys.
func (r *batchRound) send(op wire.Op, parts []part) chunk {
	var batches []*nodeBatch
	for i := range parts {
		p := &parts[i]
		p.granted = p.nodes[0][:0]
		p.found.accepted = p.nodes[1][:0]
		for _, replica := range p.replicas {
			if !replica.Passing || replica.Addr == "" {
				continue
			}
			at := slices.IndexFunc(batches, func(b *nodeBatch) bool { return b.replica.ID == replica.ID })
			if at < 0 {
				at = len(batches)
				batches = append(batches, &nodeBatch{replica: replica, parts: make([]*part, 0, len(parts)),
					req: wire.Request{Op: op, Bulk: IsBulk(r.ctx), Parts: make([]*wire.Request, 0, len(parts))}})
			}
			b := batches[at]
			b.parts = append(b.parts, p)
			b.req.Parts = append(b.req.Parts, p.req)
			p.pending++
		}
	}
	replies := make(chan wire.Reply, len(batches))
	for _, b := range batches {
		r.c.peers.Send(b.replica.ID, b.replica.Addr, &b.req, r.began.Add(r.c.timing.timeout), replies)
	}
	return chunk{parts: parts, awaited: batches, replies: replies}
}

// receiveWhile counts the replies to a chunk for as long as more are needed. Once the round is over, it counts only those
// that have arrived.
func (r *batchRound) receiveWhile(ch *chunk, needsMore func() bool) {
	for needsMore() && (!r.isOver || len(ch.replies) > 0) {
		select {
		case reply := <-ch.replies:
			r.noteLateNodes(ch)
			r.c.noteNodeState(&reply, r.began)
			i := slices.IndexFunc(ch.awaited, func(b *nodeBatch) bool { return b.replica.ID == reply.Node })
			ch.awaited[i].count(&reply)
			ch.awaited = slices.Delete(ch.awaited, i, i+1)
		case <-r.timer.C:
			r.noteLateNodes(ch)
			r.isOver = true
		case <-r.ctx.Done():
			r.isOver = true
			return
		}
	}
}

// noteLateNodes notes for the log of slow requests which nodes the round has waited for.
func (r *batchRound) noteLateNodes(ch *chunk) {
	if time.Since(r.began) < r.c.timing.hedgeAfter {
		return
	}
	for _, b := range ch.awaited {
		reqtrace.Waited(r.ctx, reqtrace.Node(b.replica.ID), r.began)
	}
}

// count adds a node's reply to its parts.
func (b *nodeBatch) count(reply *wire.Reply) {
	resp := &reply.Response
	hasParts := resp.Status == wire.OK && len(resp.Parts) == len(b.parts)
	mayBeStored := resp.Status == wire.OK || resp.Status == wire.Failed ||
		(reply.Err != nil && !errors.Is(reply.Err, wire.ErrNotSent))
	for i, p := range b.parts {
		p.pending--
		switch {
		case !hasParts:
			p.inDoubt = p.inDoubt || mayBeStored
		case resp.Parts[i].Status != wire.OK:
			p.denied = true
			p.lacksRoom = p.lacksRoom || resp.Parts[i].Status == wire.Large || resp.Parts[i].Status == wire.Full
		default:
			p.granted = append(p.granted, reply.Node)
			if p.req.Op == wire.OpPrepare {
				p.addPromise(reply.Node, &resp.Parts[i], b.req.Bulk)
			}
		}
	}
}

func (p *part) addPromise(node string, resp *wire.Response, isBulk bool) {
	hasValue := !p.req.Volatile || (!p.req.HeadOnly && p.replicas[p.req.ValueFrom].ID == node)
	resp.Record.Key = p.req.Key
	p.found.add(node, resp, hasValue)
	if stop := resp.Stop; stop != nil && !stop.Spared && (stop.All || !isBulk) {
		p.stopped = true
	}
}

// acceptOf returns the request that stores rec under a version of a ballot.
func acceptOf(rec *record.Record, version record.Version) wire.Request {
	req := wire.Request{Op: wire.OpAccept, Record: *rec}
	req.Record.Version = version
	req.Record.Derived = true
	return req
}

// resume has the attempt go on where a batch has left its accept. It then repeats the accept only to the replicas that
// haven't granted it.
func (a *attempt) resume(p *part) {
	a.accepted = p.granted
	a.stored = len(p.granted) > 0
	a.copyInDoubt = p.inDoubt || p.pending > 0
}
