package replica

import (
	"context"

	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file keeps transactions of several keys from committing at a time that a history query has
// read. Take a transaction with the commit version 6, whose gateway is slow:
//
//	list at 7     reads a: the old value                                 reads b: the old value
//	transaction                  accept a as pending on 6: refused       starts again, with 8
//
// Without the refusal, the list would have the old a and the new b. A query raises the ceiling of its
// keys to its time, and then reads the store. The committer stores a pending record, and then looks at
// the ceiling. A commit needs that record on a quorum, and a query reads a majority. So the query finds
// the record and learns the outcome (history.Transactions), or the transaction aborts.
//
// A node that starts assumes its own time as the ceiling: see ceilings.go.

// raiseHistoryCeiling raises the ceiling to the From or Ceiling of a query, which must not read the store before.
//
// A ceiling in the future would push the versions of transactions there. So it first waits for that time,
// or takes the present if From is further ahead than clocks may differ.
func (r *Replica) raiseHistoryCeiling(ctx context.Context, q *asof.Query) error {
	at, now := record.Later(q.From, q.Ceiling), r.opt.Now()
	if ahead := at.Moment().Sub(now); ahead > asof.Margin(r.opt.MaxSkew) {
		at = record.At(now)
	} else if ahead > 0 {
		if poll.Pause(ctx, ahead); ctx.Err() != nil {
			return ctx.Err()
		}
	}
	if q.Key == "" {
		r.historyCeilings.raiseAll(at)
	} else {
		r.historyCeilings.raise(hashring.SlotOf(q.Key), at)
	}
	return nil
}

// raiseListCeiling is raiseHistoryCeiling for the Ballot of an OpList. The list's gateway has waited for that time.
func (r *Replica) raiseListCeiling(at record.Version) {
	if at.IsZero() {
		return
	}
	if now := r.opt.Now(); at.Moment().Sub(now) > asof.Margin(r.opt.MaxSkew) {
		at = record.At(now)
	}
	r.historyCeilings.raiseAll(at)
}

// historyRefusal reports whether req takes a transaction towards a commit below the ceiling, and what to
// answer then. An accept has to be checked once it is durable. Refusing the prepare only saves work.
func (r *Replica) historyRefusal(req *wire.Request) (refusal wire.Response, refused bool) {
	var version record.Version
	switch {
	case req.Op == wire.OpPrepare && req.Transaction:
		version, refusal.Status = req.Ballot, wire.BelowCeiling
	case req.Op == wire.OpAccept && !req.Record.Pending().IsZero():
		version, refusal.Status = req.Record.Pending(), wire.Rejected
	default:
		return refusal, false
	}
	refusal.Version = r.historyCeilings.of(hashring.SlotOf(req.Key))
	refusal.Detail = "has answered a history query for a later time"
	return refusal, !version.After(refusal.Version)
}
