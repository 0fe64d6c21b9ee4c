package replica

import (
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
)

// This file keeps an old ballot from making all later plain writes of its key more expensive.
//
//	                   accept 7     PUT at 9     PUT at 90     PUT at 91
//	ballot on disk     7            7            7             none
//	slot's fence       none         none         60            60
//
// A plain record at 9 doesn't make ballot 7 redundant. Without the ballot, a late write at 5 would count as just before
// 9, or be told that it was never held, although the owner of the ballot may have built on it or passed it over. But
// a write fence rejects all that a lower ballot does. The fence is stored, and handed over with the slot. So
// a plain write drops a ballot that the fence covers, and raises the fence if it has to carry an old one along.
//
// A replica may raise its fence at any time, since it only promises more. Clocks merely choose a fence that no request
// under way is below.

// fenceLag is how far a fence that covers old ballots stays behind the slowest allowed clock. It is far above the
// timeout of a request.
const fenceLag = 25 * time.Second

// carriedBallot returns the ballot to store with rec, which replaces own. It may stage a higher fence for the slot.
func (b *batch) carriedBallot(slot int, own, rec record.Record) record.Version {
	// An open ballot keeps reads from counting own, which they may find until rec is stored.
	isOpen := own.Ballot.After(own.Version)
	if rec.Derived || own.Ballot.IsZero() || isOpen {
		return own.Ballot
	}
	// A staged fence doesn't count: a handoff could report the new record together with the old fence.
	if b.r.fenceCovers(slot, own.Ballot) {
		return record.Version{}
	}
	// Waiting for twice the lag limits a slot to one new state in each lag.
	now, lag := b.r.opt.Now(), fenceLag+b.r.opt.MaxSkew
	if written := rec.Version.Time(); written.Before(now) { // this node's clock may be ahead
		now = written
	}
	isOld := own.Ballot.Time().Before(now.Add(-2 * lag))
	if s := b.state(slot); isOld && own.Ballot.After(s.Fence) && !b.r.DiskFull() {
		b.setState(slot, s.fenced(record.At(now.Add(-lag))))
	}
	return own.Ballot
}

// fenceCovers reports whether the durable write fence of a slot rejects all that a ballot does.
func (r *Replica) fenceCovers(slot int, ballot record.Version) bool {
	s := r.State(slot)
	return s != nil && !ballot.After(s.Fence)
}

// headSuffices reports whether bare can stand for the record of key. Beyond a plain head, it can if the fence covers
// the version, and so any ballot up to it.
func (r *Replica) headSuffices(key string, h store.Head) bool {
	return h.Plain() || (!h.Damaged && !h.Marked && r.fenceCovers(hashring.SlotOf(key), h.Version))
}
