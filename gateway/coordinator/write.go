package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringkv/gateway/lineage"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
	"ringkv/hashring/poll"
)

// Put stores rec under a new version, and returns that once W replicas hold the record durably.
// rec.Value must not be changed afterwards. Errors are *Error. Without NoEffect, the write may have
// happened, or may still happen. Put doesn't look at what is there, so it ends the key's lock.
func (c *Coordinator) Put(ctx context.Context, rec record.Record) (record.Version, error) {
	o, err := c.admit(ctx, c.writes, rec.Key)
	if err != nil {
		return record.Version{}, err
	}
	defer o.leave()
	if rec.Lock = nil; o.healthy() {
		c.opt.Metrics.fast.Inc()
		return o.write(rec, writeOptions{})
	}
	c.opt.Metrics.twoPhase.Inc()
	if _, err := o.queryQuorum(versions); err != nil {
		return record.Version{}, err
	}
	return o.write(rec, writeOptions{askedFirst: true})
}

// healthy reports whether all replicas can be expected to say what became of a write. If one says
// nothing, a write that conflicts with another could stay in doubt, unless it asks first.
func (o *register) healthy() bool {
	for _, replica := range o.replicas {
		if !replica.Passing || o.c.peers.Silent(replica.ID) || o.c.refused.has(replica.ID) {
			return false
		}
	}
	return true
}

type writeOptions struct {
	askedFirst        bool           // since the operation began, a quorum has said which versions it holds
	first, maxVersion record.Version // of a Replace: made before its read; that read's ceiling
}

// write stores rec under a new version, and under a higher one if that is rejected.
func (o *register) write(rec record.Record, opt writeOptions) (record.Version, error) {
	defer o.c.opt.Metrics.wrote(time.Now())
	defer o.releaseBarrier()
	if !rec.Deleted && !rec.IsOwnState() {
		if err := o.checkRoom(); err != nil {
			return record.Version{}, err
		}
	}
	for {
		o.acquireBarrier()
		if rec.Version = opt.first; rec.Version.HLC <= o.highestSeen.HLC {
			rec.Version = o.c.clock.Stamp(o.highestSeen).By(o.author)
		}
		if !opt.maxVersion.IsZero() && rec.Version.After(opt.maxVersion) {
			return record.Version{}, errAboveCeiling
		}
		a := o.attempt(wire.OpWrite, rec)
		a.askedFirst = opt.askedFirst
		res := a.run()
		if res == committed {
			return a.rec.Version, nil
		}
		// Replicas that have rejected the write have said what they hold. A quorum of them is as
		// good as having asked first.
		switch {
		case res != rejected || time.Until(o.deadline) < o.c.timing.hedgeAfter:
			return record.Version{}, a.failure(res)
		case opt.askedFirst: // only a ballot can have rejected the write: let its owner finish
			if o.pause() != again {
				return record.Version{}, a.failure(res)
			}
		case len(a.rejected) < o.w:
			if _, err := o.queryQuorum(versions); err != nil {
				return record.Version{}, err
			}
		}
		opt.askedFirst, opt.first = true, record.Version{}
		o.c.opt.Metrics.retried.Inc()
	}
}

// An attempt brings one record to W replicas. Its version stays the same over all tries: however
// often a copy arrives, the record takes effect once.
//
//	run ──► send ──► W replicas accept it ────────────────────────► committed
//	 ▲       │  ├──► too few answer, and there is time: again
//	 └───────┘  ├──► too few answer ──────────────────────────────► gaveUp
//	            └──► something newer is there, and this record …
//	                   has no copy, or no client can have seen it ► rejected
//	                   may have been seen ──► resolveOutcome ─────► committed, rejected or unknown
type attempt struct {
	o          *register
	author     record.Author
	op         wire.Op
	rec        record.Record
	base       record.Version  // newest version known when rec.Version was chosen
	parent     *lineage.Parent // what the ballot of an accept found
	askedFirst bool
	resent     bool // see retryCollision
	restoring  bool // clients already see this record, so storing it again is harmless

	set      *placement.ReplicaSet // the replica set to which the next four fields refer
	accepted []string              // replicas that hold the record
	rejected []string              // replicas that refuse it for good: something newer is there
	never    int                   // how many of the rejecting replicas never held the record
	collided int                   // how many of them have nothing newer, but another value with its index

	stored   bool // the record is on some disk, from this epoch or an earlier one
	doubtful bool // the record may be on another disk, or may still get there
	earlier  bool // a stored or doubtful copy belongs to an earlier epoch
}

func (o *register) attempt(op wire.Op, rec record.Record) *attempt {
	if size := len(rec.Value); size > record.LargeValue {
		o.extendDeadline(o.began, o.c.timing.timeout+time.Duration(size)*time.Second/writeRate)
	}
	if op != wire.OpWriteBack {
		o.renewUnderOverload()
	}
	return &attempt{o: o, author: o.author, op: op, rec: rec, base: o.highestSeen, set: o.set,
		restoring: op == wire.OpWriteBack}
}

// run sends the record until it is certain what became of it. If the result is rejected, the
// record has no effect and never will. It may be tried under a higher version.
func (a *attempt) run() result {
	if a.author != nil && !a.restoring {
		a.author.Writes(a.rec.Version)
	}
	for {
		switch res := a.send(); {
		case res == again:
		case res == rejected && record.IsDecisionKey(a.o.key): // resolveOutcome could store it without its verdict
			return res
		case res == rejected && !a.restoring && !a.noEffect() && !a.neverSeen():
			if !a.retryCollision() {
				return a.resolveOutcome()
			}
		default:
			return res
		}
	}
}

// send sends the record to every replica that passes and may still accept it, until W have. It asks
// the others if there are too few.
func (a *attempt) send() result {
	o := a.o
	if !a.set.Equal(o.set) {
		if a.op != wire.OpWrite { // a ballot, and what was read, count in their own epoch only
			return rejected
		}
		a.accepted, a.rejected, a.never, a.collided = nil, nil, 0, 0
		a.set, a.earlier = o.set, !a.noEffect()
	}
	replicas, reserve := o.candidates()
	replicas, reserve = fill(a.needs()-len(a.accepted),
		slices.DeleteFunc(replicas, a.hasAnswered), slices.DeleteFunc(reserve, a.hasAnswered))
	if needs := a.needs(); needs > len(o.replicas) {
		o.errs.add(nodeUnable, "the cluster", fmt.Sprintf("has too few nodes for -write-quorum %d", needs))
		return gaveUp
	}
	if len(a.accepted)+len(replicas) < a.needs() {
		if a.overtaken() {
			return rejected
		}
		if o.awaitReplicas() {
			return again
		}
		return gaveUp
	}
	req := &wire.Request{Op: a.op, ReplicaSet: o.set, Key: o.key, Record: a.rec, Base: a.base,
		Parent: a.parent, AskedFirst: a.askedFirst}
	r := o.round(req, nil, reserve)
	for _, replica := range replicas {
		r.send(replica, req)
	}
	if a.op == wire.OpWrite {
		o.releaseBarrier()
	}
	res := a.collect(r)
	a.doubtful = a.doubtful || r.pending > 0
	o.maybeStored = o.maybeStored || !a.restoring && !a.noEffect()
	r.end()
	return res
}

// needs returns how many replicas must accept the record. If there are fewer nodes than copies,
// majorities are smaller, but the write quorum that was asked for stays.
func (a *attempt) needs() int {
	if a.restoring {
		return a.o.w
	}
	return max(a.o.w, a.o.c.opt.WriteQuorum)
}

func (a *attempt) collect(r *round) result {
	for len(a.accepted) < a.needs() {
		if a.neverSeen() {
			return rejected
		}
		if len(a.rejected) > len(a.o.replicas)-a.needs() { // a write quorum is no longer possible
			if a.restoring || r.pending == 0 {
				return rejected
			}
			r.failed = nil // only wait for the answers that are under way
		}
		if r.hasty && r.pending == 0 && !a.o.overloaded { // the others may go on refusing for long
			return rejected
		}
		reply, res := r.next()
		if res != answered {
			return res
		}
		a.count(reply)
		r.hasty = a.overtaken()
	}
	return committed
}

// overtaken reports whether something newer is in the way, so that it is quicker to read the key
// than to wait for slow replicas. Only a plain write waits: their answers may be all that tells
// its outcome. But it doesn't wait for replicas that are down, which may be so for hours.
func (a *attempt) overtaken() bool {
	return len(a.rejected) > 0 && (a.op != wire.OpWrite || a.restAreDown())
}

// restAreDown reports whether a quorum has answered, and all other replicas fail their checks.
func (a *attempt) restAreDown() bool {
	awaited := func(r placement.Replica) bool { return r.Passing && !a.hasAnswered(r) }
	return len(a.accepted)+len(a.rejected) >= a.o.w && !slices.ContainsFunc(a.o.replicas, awaited)
}

func (a *attempt) hasAnswered(r placement.Replica) bool {
	return slices.Contains(a.accepted, r.ID) || slices.Contains(a.rejected, r.ID)
}

// count counts one reply.
func (a *attempt) count(reply wire.Reply) {
	resp := &reply.Response
	switch {
	case resp.Status == wire.OK, a.op == wire.OpWrite && resp.EverHeld == wire.HeldAccepted:
		a.accepted = append(a.accepted, reply.Node)
		a.stored = true
		return
	case resp.Status == wire.Rejected, resp.Status == wire.OldEpoch:
		a.rejected = append(a.rejected, reply.Node)
		if resp.EverHeld == wire.HeldNever {
			a.never++
		} else if resp.Status == wire.Rejected && a.rec.Collides(resp.Version) {
			a.collided++
		}
		return
	case resp.Status == wire.Failed, reply.Err != nil && !errors.Is(reply.Err, wire.ErrNotSent):
		a.doubtful = true
	}
	// Under overload, a two-phase write would add to the load.
	if reply.Err == nil && resp.Status != wire.Overloaded {
		a.o.c.refused.add(reply.Node, refusedTime)
	}
}

// noEffect reports whether no replica holds the record, or ever will.
func (a *attempt) noEffect() bool { return !a.stored && !a.doubtful }

// retryCollision prepares to send a plain write that has collided once more, under the same version, and reports
// whether to. Replicas can't say "never" to such a write, since they may yet get it as a copy. But if a majority has had
// nothing newer, that is as good as having asked first: it counts as just before the next write. On a busy key that
// spares a ballot, which would leave the other writes in flight in doubt.
func (a *attempt) retryCollision() bool {
	o := a.o
	if a.op != wire.OpWrite || a.collided == 0 {
		return false
	}
	a.askedFirst = a.askedFirst || len(a.accepted)+a.collided >= majority(len(a.set.Nodes))
	if !a.askedFirst || a.resent || time.Until(o.deadline) < o.c.timing.nearDeadline+o.c.timing.hedgeAfter {
		return false
	}
	poll.Pause(o.ctx, o.c.timing.hedgeAfter)
	a.rejected, a.never, a.collided, a.resent = nil, 0, 0, true
	return true
}

// neverSeen reports whether no client has read the record or ever will, though a replica may hold
// it. Say A holds it, and B and C never did. Any two of the three include B or C, so no majority
// has accepted the record, or ever will. Copies in earlier epochs void this.
func (a *attempt) neverSeen() bool {
	n := len(a.o.replicas)
	return a.op == wire.OpWrite && !a.earlier && a.never >= n-majority(n)+1
}
