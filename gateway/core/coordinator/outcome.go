package coordinator

import (
	"errors"
	"maps"
	"slices"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/reqtrace"
	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

const (
	// resolveTries is how many times a write tries, under overload, to learn whether it has taken effect. Each try gets
	// half of Options.Timeout.
	resolveTries = 4
	// traceTries is how many times trace asks the replicas for a key's lineage. A lagging replica needs a few
	// tries.
	traceTries = 6
)

// resolveOutcome finds out whether a write has taken effect, after some replicas have rejected it while others may hold
// it. It first has a quorum store a version at or above the write's, after which the outcome can't change. It returns
// committed, rejected or unknown, and begins to record a known outcome in the key's history.
func (a *attempt) resolveOutcome() result {
	o, sent := a.o, a.rec
	defer o.allowToFinish()()
	defer func(outer role) { o.role = outer }(o.role)
	p := o.propose(inDoubt, nil)
	p.tag = a.author
	held, err := p.chooseAbove(a.rec.Version)
	for try := 1; try < resolveTries && errors.Is(err, limits.ErrOverloaded) && o.ctx.Err() == nil; try++ {
		o.releaseBarrier()
		o.pause(reqtrace.Quorum, o.c.timing.resolvePause)
		o.allowToFinish()
		held, err = p.chooseAbove(a.rec.Version)
	}
	outcome := lineage.Unknown
	switch {
	case err != nil:
	case held.Known() == a.rec.Version && held.Deleted == a.rec.Deleted:
		// The key holds this write's record. Comparing versions isn't enough, so the Deleted flags are compared
		// too: replicas report a missing key as a tombstone whose version is the GC watermark, and that version
		// could equal the write's.
		outcome = lineage.Committed
	case a.op == wire.OpWrite && held.Known() == a.rec.Version.Reindexed():
		// The write has collided with another, and a ballot has stored its value under a new Consul index.
		outcome, a.rec.Version = lineage.Committed, held.Known()
	case !a.rec.Origin.IsZero() && held.Known() == a.rec.Origin:
		// The write doesn't change the version that clients see (it sets Record.Origin to that version), so the key
		// shows the same version whether or not the write has taken effect. Compare the contents instead.
		if held.SameValue(a.rec) {
			outcome = lineage.Committed
		} else {
			outcome = a.trace(held)
		}
	case a.rec.Version.After(held.Known()):
		outcome = lineage.Rejected
	default:
		outcome = a.trace(held)
	}
	switch {
	case outcome == lineage.Rejected:
		o.maybeStored = o.maybeStored && a.op != wire.OpAccept
		o.voidWrite(sent.Version, held.Version)
		return rejected
	case outcome == lineage.Committed && o.quorumSize >= a.acceptsNeeded():
		// History repeats a rewrite at its Origin, unless it has an expiry.
		isOnQuorum := held.Version == sent.Version || (held.Known() == sent.Version && held.Expires == 0)
		if !isOnQuorum {
			o.keepWrite(sent)
		}
		return committed
	}
	return unknown
}

// chooseAbove returns a record that a quorum has accepted at or above the version of a write. If a read finds a value
// that has collided with the write, a ballot stores that value again. Otherwise a replica could keep the write. Its
// report wouldn't count in a trace, and the value would get a new index once another replica is away.
func (p *proposal) chooseAbove(write record.Version) (record.Record, error) {
	_, held, err := p.changeUnderLatch(nil, write)
	if err == nil && held.Collides(write) {
		_, held, err = p.changeUnderLatch(nil, held.Version.Reindexed())
	}
	return held, err
}

// trace finds out whether the attempt's write took effect before it was replaced by chosen, the newer record that
// a quorum holds. It asks the replicas for the key's lineage: which versions ballots have written since, and on
// which version each ballot built. lineage.Resolve derives the outcome from their reports.
func (a *attempt) trace(chosen record.Record) lineage.Outcome {
	o := a.o
	defer o.allowToFinish()()
	write := lineage.Write{Version: a.rec.Version, Plain: a.op == wire.OpWrite, AskedFirst: a.askedFirst,
		Replicas: len(a.set.Nodes)}
	req := &wire.Request{Op: wire.OpTrace, ReplicaSet: a.set, Key: o.key, Ballot: a.rec.Version}
	reports := map[string]lineage.Report{}
	for try, res := 0, tryAgain; try < traceTries && res != gaveUp; try++ {
		replicas, reserve := o.candidates()
		r := o.newRound(req, nil, nil)
		for _, replica := range append(replicas, reserve...) {
			r.send(replica, req)
		}
		r.skipSlowReplicas = try == 0
		if !r.skipSlowReplicas {
			o.releaseLatch() // don't block the key's other operations while waiting for a slow replica
		}
		for {
			var reply wire.Reply
			if reply, res = r.nextReply(); res != answered {
				break
			}
			if report := reply.Response.Report; report != nil && report.Lineage != nil {
				reports[reply.Node] = *report.Lineage
				if !report.Lineage.Complete {
					o.errs.add(nodeUnable, reply.Node, "has restarted, has got new replicas for the key, or has "+
						"had too many writes since")
				}
				if outcome := lineage.Resolve(write, chosen,
					slices.Collect(maps.Values(reports))); outcome != lineage.Unknown {
					r.end()
					return outcome
				}
			}
		}
		r.end()
	}
	return lineage.Unknown
}

// failure returns the error for a record that no write quorum is known to have accepted. The error is
// ErrOutcomeUnknown if res is unknown, or if a replica may have stored the record without confirming. But it is
// never ErrOutcomeUnknown for a rewriteOnly attempt, or for a rejected record that is a Paxos accept or gets a void,
// because in those cases the record can't change the key.
func (a *attempt) failure(res result) *Error {
	if a.rewriteOnly {
		return a.o.failure(len(a.accepted), a.o.quorumSize, "hold the newest value")
	}
	hasLost := res == rejected && (a.op == wire.OpAccept || !a.o.maybeStored)
	if (res != unknown && !a.copyInDoubt) || hasLost {
		return a.o.failure(len(a.accepted), a.acceptsNeeded(), "stored it")
	}
	e := a.o.failure(len(a.accepted), a.acceptsNeeded(), "are known to have stored it")
	e.Err = ErrOutcomeUnknown
	return e
}
