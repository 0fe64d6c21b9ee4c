package coordinator

import (
	"bytes"
	"errors"
	"maps"
	"slices"

	"ringkv/gateway/lineage"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring/poll"
)

const (
	resolveTries = 4 // how often a write in doubt gets half a timeout, if only load is in its way
	traceTries   = 6 // how often replicas are asked for the lineage of a key; one that lags needs a few
)

// resolveOutcome finds out what became of a record that some replicas may hold and others have rejected.
// First it has a quorum hold something at or above the record, after which the outcome is final.
func (a *attempt) resolveOutcome() result {
	o := a.o
	defer o.allowToFinish()()
	defer func(outer role) { o.role = outer }(o.role)
	p := o.propose(inDoubt, nil)
	p.tag = a.author
	_, held, err := p.changeLatched(nil, a.rec.Version)
	for try := 1; try < resolveTries && errors.Is(err, ErrOverloaded) && o.ctx.Err() == nil; try++ {
		o.releaseBarrier()
		poll.Pause(o.ctx, o.c.timing.resolvePause)
		o.allowToFinish()
		_, held, err = p.changeLatched(nil, a.rec.Version)
	}
	outcome := lineage.Unknown
	switch {
	case err != nil:
	case held.Known() == a.rec.Version && held.Deleted == a.rec.Deleted: // not a watermark at the ballot
		outcome = lineage.Committed
	case a.op == wire.OpWrite && held.Known() == a.rec.Version.Reindexed():
		outcome, a.rec.Version = lineage.Committed, held.Known()
	case !a.rec.Origin.IsZero() && held.Known() == a.rec.Origin:
		// The key is known by that version with the record and without it.
		if held.Expires == a.rec.Expires && held.Flags == a.rec.Flags &&
			bytes.Equal(held.Value, a.rec.Value) {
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
		return rejected
	case outcome == lineage.Committed && o.w >= a.needs():
		return committed
	}
	return unknown
}

// trace asks the replicas whether chosen descends from the attempt's record: see package lineage.
func (a *attempt) trace(chosen record.Record) lineage.Outcome {
	o := a.o
	defer o.allowToFinish()()
	write := lineage.Write{Version: a.rec.Version, Plain: a.op == wire.OpWrite, AskedFirst: a.askedFirst,
		Replicas: len(a.set.Nodes)}
	req := &wire.Request{Op: wire.OpTrace, ReplicaSet: a.set, Key: o.key, Ballot: a.rec.Version}
	reports := map[string]lineage.Report{}
	for try, res := 0, again; try < traceTries && res != gaveUp; try++ {
		replicas, reserve := o.candidates()
		r := o.round(req, nil, nil)
		for _, replica := range append(replicas, reserve...) {
			r.send(replica, req)
		}
		if r.hasty = try == 0; !r.hasty {
			o.releaseLatch() // the key must go on while this operation waits for a slow replica
		}
		for {
			var reply wire.Reply
			if reply, res = r.next(); res != answered {
				break
			}
			if report := reply.Response.Report; report != nil && report.Lineage != nil {
				if reports[reply.Node] = *report.Lineage; !report.Lineage.Complete {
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

// failure says honestly what is known of a record that W replicas didn't accept.
func (a *attempt) failure(res result) *Error {
	if a.restoring {
		return a.o.failure(len(a.accepted), a.o.w, "hold the newest value")
	}
	if res != unknown && !a.doubtful || res == rejected && a.op == wire.OpAccept {
		return a.o.failure(len(a.accepted), a.needs(), "stored it")
	}
	e := a.o.failure(len(a.accepted), a.needs(), "are known to have stored it")
	e.Err = ErrOutcomeUnknown
	return e
}
