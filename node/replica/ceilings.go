package replica

import (
	"context"
	"math"
	"sync/atomic"

	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file keeps a plain write from replacing a lock that its gateway hasn't seen.
//
//	PUT       read, with ceiling 7: no lock                      write at 7
//	acquire                                   prepare 6: refused            prepare 8, accept
//
// PUT /v1/kv/ reads the key, and writes it without a ballot if there is no lock. The read names the
// version of that write, its ceiling. A lock that comes later must be above it, and so replaces the
// write instead of being replaced. A lock that came earlier is an intent, which the read doesn't pass.
//
// A read raises the ceiling and then looks at the store. The committer stores the intent and then
// looks at the ceiling again. So one of the two sees the other.
//
// Ceilings cost no write to the disk. A node that starts assumes the highest one that it may have
// taken, which needs a clock that doesn't go back across the restart. They move with their slot.

// ceilings has a version for each slot, which certain writes there have to be above. A Replica has one
// instance for locks, as described above, and one for transactions: see historyceiling.go. The zero value
// has no ceilings, and is safe for concurrent use.
type ceilings struct {
	slots [hashring.Slots]atomic.Uint64 // HLCs
	all   atomic.Uint64                 // an HLC that holds for every slot
}

// of returns the ceiling of a slot, zero if it has none.
func (c *ceilings) of(slot int) record.Version {
	if hlc := max(c.slots[slot].Load(), c.all.Load()); hlc != 0 {
		return record.Version{HLC: hlc, Writer: math.MaxUint64}
	}
	return record.Version{}
}

func (c *ceilings) raise(slot int, v record.Version) { storeMax(&c.slots[slot], v.HLC) }
func (c *ceilings) raiseAll(v record.Version)        { storeMax(&c.all, v.HLC) }

// lower sets the ceiling of a slot to `to`, if it is above limit.
func (c *ceilings) lower(slot int, limit, to record.Version) {
	for _, hlc := range []*atomic.Uint64{&c.slots[slot], &c.all} {
		if was := hlc.Load(); was > limit.HLC {
			hlc.CompareAndSwap(was, to.HLC)
		}
	}
}

func storeMax(highest *atomic.Uint64, n uint64) {
	for {
		if was := highest.Load(); was >= n || highest.CompareAndSwap(was, n) {
			return
		}
	}
}

// highestCeiling returns the highest ceiling that a read may name now.
func (r *Replica) highestCeiling() record.Version {
	return record.At(r.opt.Now().Add(min(r.opt.MaxSkew, record.MaxCeilingLead)))
}

// AssumeCeilings raises the ceilings to the highest that this node may have taken before it started. New
// does so. It is due again if the clock turns out to have been behind then.
func (r *Replica) AssumeCeilings() {
	now, highest := record.At(r.opt.Now()), r.highestCeiling()
	if r.opt.AfterOlderRelease {
		highest = record.At(r.opt.Now().Add(r.opt.MaxSkew))
	}
	for slot := range r.slots {
		if r.State(slot) != nil {
			r.RaiseCeiling(slot, highest)
			r.historyCeilings.raise(slot, now)
		}
	}
}

// lowerCeilings takes back the ceilings that a wrong clock has left far in the future, until ctx is done.
// They would keep this node from all locks and transactions until then. It may also be that the clock
// has gone wrong only now. So a ceiling first stays until every clock within the allowed skew is past it.
func (r *Replica) lowerCeilings(ctx context.Context) {
	wait := 2*r.opt.MaxSkew + record.MaxCeilingLead
	var suspects []int
	poll.Every(ctx, wait, nil, func(context.Context) {
		limit, to := record.At(r.opt.Now().Add(wait)), r.highestCeiling()
		for _, slot := range suspects {
			r.lockCeilings.lower(slot, limit, to)
			r.historyCeilings.lower(slot, limit, to)
		}
		r.allowed.Store(0)
		suspects = suspects[:0]
		for slot := range r.slots {
			if r.ceiling(slot).After(limit) {
				suspects = append(suspects, slot)
			}
		}
	})
}

// allowsCeiling reports whether a read may name v. Most reads are spared a look at the clock.
func (r *Replica) allowsCeiling(v record.Version) bool {
	if v.HLC > r.allowed.Load() {
		r.allowed.Store(r.highestCeiling().HLC)
	}
	return v.HLC <= r.allowed.Load()
}

// RaiseCeiling keeps locks in a slot above v.
func (r *Replica) RaiseCeiling(slot int, v record.Version) { r.lockCeilings.raise(slot, v) }

// InheritCeiling keeps locks and transactions in a slot above the ceiling of an earlier replica.
func (r *Replica) InheritCeiling(slot int, v record.Version) {
	r.RaiseCeiling(slot, v)
	r.historyCeilings.raise(slot, v)
}

// ceiling returns the higher of a slot's two ceilings, zero if it has none.
func (r *Replica) ceiling(slot int) record.Version {
	return record.Later(r.lockCeilings.of(slot), r.historyCeilings.of(slot))
}

// belowCeiling reports whether a prepare may set a lock that a plain write would replace unseen.
func (r *Replica) belowCeiling(req *wire.Request) bool {
	return req.Locking && !req.Ballot.After(r.lockCeilings.of(slotOf(req)))
}

func (r *Replica) ceilingRefusal(req *wire.Request) wire.Response {
	return wire.Response{Status: wire.BelowCeiling, Version: r.lockCeilings.of(slotOf(req)),
		Detail: "expects a newer write"}
}
