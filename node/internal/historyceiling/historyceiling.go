// Package historyceiling keeps transactions of several keys from committing at a time that a history
// query has read. Take a transaction with the commit version 6, whose gateway is slow:
//
//	list at 7     reads a: the old value                                 reads b: the old value
//	transaction                  accept a as pending on 6: refused       starts again, with 8
//
// Without the refusal, the list would have the old a and the new b. A query raises the ceiling of its
// keys to its time, and then reads the store. The committer stores a pending record, and then looks at
// the ceiling. A commit needs that record on a quorum, and a query reads a majority. So the query finds
// the record and learns the outcome (history.Transactions), or the transaction aborts.
//
// Ceilings cost no write to the disk. A node that starts assumes its own time, and they move with their
// slot. Start reading at Set.Read.
package historyceiling

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"ringkv/gateway/past"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring"
	"ringkv/hashring/poll"
)

// A Set has the ceilings of one node. The zero Set has none; it is safe for concurrent use.
type Set struct {
	slots    [hashring.Slots]atomic.Uint64 // HLCs, raised by queries for one key
	prefixes atomic.Uint64                 // HLC for all slots, raised by queries for a prefix
}

// Read raises the ceiling to the From of a query, which must not read the store before. margin is how far
// that may be ahead of now.
//
// A ceiling in the future would push the versions of transactions there. So Read first waits for that time.
func (s *Set) Read(ctx context.Context, q *past.Query, now time.Time, margin time.Duration) error {
	at := q.From
	if ahead := at.Moment().Sub(now); ahead > margin {
		at = record.At(now)
	} else if ahead > 0 {
		if poll.Pause(ctx, ahead); ctx.Err() != nil {
			return ctx.Err()
		}
	}
	if q.Key == "" {
		raise(&s.prefixes, at)
	} else {
		s.Raise(hashring.SlotOf(q.Key), at)
	}
	return nil
}

// Raise keeps the transactions that write a key of the slot above v.
func (s *Set) Raise(slot int, v record.Version) { raise(&s.slots[slot], v) }

// Lower sets the ceiling of a slot to `to`, if it is above limit.
func (s *Set) Lower(slot int, limit, to record.Version) {
	for _, ceiling := range []*atomic.Uint64{&s.slots[slot], &s.prefixes} {
		if was := ceiling.Load(); was > limit.HLC {
			ceiling.CompareAndSwap(was, to.HLC)
		}
	}
}

func raise(ceiling *atomic.Uint64, v record.Version) {
	for {
		if was := ceiling.Load(); was >= v.HLC || ceiling.CompareAndSwap(was, v.HLC) {
			return
		}
	}
}

// Of returns the ceiling of a slot, zero if it has none.
func (s *Set) Of(slot int) record.Version {
	if hlc := max(s.slots[slot].Load(), s.prefixes.Load()); hlc != 0 {
		return record.Version{HLC: hlc, Writer: math.MaxUint64}
	}
	return record.Version{}
}

// Refuses reports whether req takes a transaction towards a commit below the ceiling, and what to answer
// then. An accept has to be checked once it is durable. Refusing the prepare only saves work.
func (s *Set) Refuses(req *wire.Request) (refusal wire.Response, refused bool) {
	var version record.Version
	switch {
	case req.Op == wire.OpPrepare && req.Transaction:
		version, refusal.Status = req.Ballot, wire.BelowCeiling
	case req.Op == wire.OpAccept && !req.Record.Pending().IsZero():
		version, refusal.Status = req.Record.Pending(), wire.Rejected
	default:
		return refusal, false
	}
	refusal.Version = s.Of(hashring.SlotOf(req.Key))
	refusal.Detail = "has answered a history query for a later time"
	return refusal, !version.After(refusal.Version)
}
