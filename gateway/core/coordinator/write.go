package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringkv/hashring/base/reqtrace"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// Put stores rec under a new version, and returns that version once a write quorum holds the record durably. The
// caller must not modify rec.Value afterwards. Errors are *Error. Unless Error.NoEffect is set, a failed write may
// have taken effect, or may take effect later. Put ignores the key's current record, and would drop a lock. Its
// outcome may also be unknown if many writes of the key overtake it, since replicas remember only a few versions. So
// it is only for ringkv's own keys: clients' writes use Replace.
func (c *Coordinator) Put(ctx context.Context, rec record.Record) (_ record.Version, err error) {
	o, err := c.admit(ctx, c.writes, rec.Key)
	if err != nil {
		return record.Version{}, err
	}
	defer o.releasePermit()
	defer o.awaitAmendments(&err)
	rec.Lock, rec.Created = nil, 0
	if err := o.refusePutIfStopped(&rec); err != nil {
		return record.Version{}, err
	}
	if o.allReplicasHealthy() {
		c.opt.Metrics.fast.Inc()
		return o.write(rec, writeOptions{})
	}
	c.opt.Metrics.twoPhase.Inc()
	if _, err := o.queryQuorum(versionsOnly); err != nil {
		return record.Version{}, err
	}
	return o.write(rec, writeOptions{askedFirst: true})
}

// allReplicasHealthy reports whether every replica of the key can be expected to answer a write. Only then may Put
// skip reading the key's version: if a replica doesn't answer, a write that was sent without that read and
// conflicts with another write could end with an unknown outcome.
func (o *register) allReplicasHealthy() bool {
	for _, replica := range o.replicas {
		if !replica.Passing || o.c.peers.Silent(replica.ID) || o.c.refusingNodes.has(replica.ID) {
			return false
		}
	}
	return true
}

// writeOptions tell register.write what the operation has already read, and which versions it may use.
type writeOptions struct {
	// askedFirst is set if a quorum has reported its versions of the key since the operation began.
	askedFirst bool
	// Only Replace sets these versions. presetVersion was generated before Replace read the key, and the write uses it
	// if it is later than all versions that the replicas reported. maxVersion is the ceiling, which the write must not
	// exceed.
	presetVersion, maxVersion record.Version
}

// write stores rec on a write quorum under a new version, and returns the version. If the replicas reject the
// record without effect, write retries under a higher version until the deadline.
func (o *register) write(rec record.Record, opt writeOptions) (record.Version, error) {
	defer o.c.opt.Metrics.observeWrite(time.Now())
	defer o.releaseBarrier()
	if !rec.Deleted && !rec.IsOwnState() {
		if err := o.checkDiskSpace(); err != nil {
			return record.Version{}, err
		}
	}
	for lostToBallot := false; ; {
		o.awaitFarBallot()
		o.acquireBarrier()
		rec.Version = opt.presetVersion
		if lostToBallot {
			rec.Version = o.c.clock.Stamp(record.Later(o.highestSeen, o.farDate(1))).By(o.author)
		} else if rec.Version.HLC <= o.highestSeen.HLC {
			rec.Version = o.c.clock.Stamp(o.highestSeen).By(o.author)
		}
		if !opt.maxVersion.IsZero() && rec.Version.After(opt.maxVersion) {
			return record.Version{}, errAboveCeiling
		}
		a := o.newAttempt(wire.OpWrite, rec)
		a.askedFirst = opt.askedFirst
		restoreDeadline := func() {}
		if lostToBallot && o.isFarFromQuorum() { // earlier tries may have left less than a round trip
			restoreDeadline = o.allowToFinish()
		}
		res := a.run()
		restoreDeadline()
		if res == committed {
			if o.followsFarDate(a.rec.Version) {
				o.releasePermit()
				o.pause(reqtrace.Clock, a.rec.Version.Moment().Sub(o.c.clock.Now()))
			}
			return a.rec.Version, nil
		}
		// A retry needs a version above the versions that a quorum of replicas holds. Each rejection reports its
		// replica's version, so the versions have to be read only if fewer than a quorum of replicas have rejected the
		// write.
		switch {
		case res != rejected || time.Until(o.deadline) < o.c.timing.hedgeAfter:
			return record.Version{}, a.failure(res)
		case opt.askedFirst:
			// The operation read the key's versions before this write. Replicas acknowledge such a write even if
			// they already hold a newer plain write, so the usual cause of a rejection is a concurrent ballot. Back
			// off to let that ballot finish.
			if o.backOffForRetry() != tryAgain {
				return record.Version{}, a.failure(res)
			}
		case len(a.rejected) < o.quorumSize:
			if _, err := o.queryQuorum(versionsOnly); err != nil {
				return record.Version{}, err
			}
		}
		// Other plain writes reject only a write that hasn't asked first, and rarely leave its outcome to a ballot.
		lostToBallot = opt.askedFirst || !o.preparedAt.IsZero()
		opt.askedFirst, opt.presetVersion = true, record.Version{}
		o.c.opt.Metrics.retried.Inc()
	}
}

// An attempt stores one record on a write quorum of W replicas. The record keeps its version over all retries, so
// it takes effect once, however often a replica receives it.
//
//	run ──► send ──► W replicas accept it ────────────────────────► committed
//	 ▲       │  ├──► too few answer, and there is time: tryAgain
//	 └───────┘  ├──► too few answer ──────────────────────────────► gaveUp
//	            └──► something newer is there, and this record …
//	                   is on no replica, or no client can read it ► rejected
//	                   may have been seen ──► resolveOutcome ─────► committed, rejected or unknown
type attempt struct {
	o           *register
	author      record.Author
	op          wire.Op
	rec         record.Record
	base        record.Version  // newest version known when rec.Version was chosen; sent as Request.Base
	parent      *lineage.Parent // for an accept, the record that the ballot's prepare found
	askedFirst  bool            // a quorum reported its versions before rec.Version was chosen; see retryCollision
	resent      bool            // retryCollision has already sent the record a second time, which it does only once
	rewriteOnly bool            // rec repeats what clients already see, so storing it again is harmless

	set *placement.ReplicaSet // the replica set to which the next four fields refer
	// accepted has the replicas that have acknowledged the record. If askedFirst is set, a replica may do so without
	// storing the record, because it holds a newer plain write. The record is then ordered just before that write.
	accepted  []string
	rejected  []string // replicas that have a newer version, ballot or epoch, or a colliding value
	neverHeld int      // how many of the rejecting replicas never held the record, and never will
	// collisions is how many of the rejecting replicas have nothing newer than the record, but hold another value with
	// the record's Consul index.
	collisions int

	stored         bool // some replica has acknowledged the record, in this epoch or an earlier one
	copyInDoubt    bool // a replica that hasn't confirmed the record may hold it, or may get it later
	inEarlierEpoch bool // a replica of an earlier epoch holds the record, or may hold it
}

// newAttempt returns an attempt to store rec. It extends the operation's deadline if the value is large, or if the
// coordinator is overloaded.
func (o *register) newAttempt(op wire.Op, rec record.Record) *attempt {
	o.allowForValue(len(rec.Value))
	if op != wire.OpWriteBack {
		o.renewUnderOverload()
	}
	return &attempt{o: o, author: o.author, op: op, rec: rec, base: o.highestSeen, set: o.set,
		rewriteOnly: op == wire.OpWriteBack, accepted: make([]string, 0, o.quorumSize)}
}

// run sends the record until its outcome is known or the operation has to give up. If the result is rejected, the
// record has had no effect and never will, so the caller may retry under a higher version. Two kinds of record may
// have had an effect even then: a transaction's decision, whose caller must check noEffect, and a rewriteOnly
// record, whose outcome doesn't matter.
func (a *attempt) run() result {
	if a.author != nil && !a.rewriteOnly {
		a.author.Writes(a.rec.Version)
	}
	for {
		switch res := a.send(); {
		case res == tryAgain:
		case res == rejected && record.IsDecisionKey(a.o.key):
			// Don't call resolveOutcome for a write of a transaction's decision. resolveOutcome runs a ballot, which
			// could store a record in the decision key that says neither committed nor aborted.
			return res
		case res != rejected || a.rewriteOnly || a.noEffect():
			return res
		case a.neverSeen():
			a.o.voidWrite(a.rec.Version, a.o.highestSeen)
			return res
		case !a.retryCollision():
			return a.resolveOutcome()
		}
	}
}

// send runs one round: it sends the record to every replica that passes its health check and hasn't yet accepted or
// rejected it, and waits for a write quorum. If those replicas are too few, it also asks replicas that fail their
// checks.
func (a *attempt) send() result {
	o := a.o
	if !a.set.Equal(o.set) {
		if a.op != wire.OpWrite {
			// An accept or a read repair is valid only in the epoch of the prepare or read that preceded it.
			return rejected
		}
		a.accepted, a.rejected, a.neverHeld, a.collisions = nil, nil, 0, 0
		a.set, a.inEarlierEpoch = o.set, !a.noEffect()
	}
	replicas, reserve := o.candidates()
	replicas, reserve = fillFromReserve(a.acceptsNeeded()-len(a.accepted),
		slices.DeleteFunc(replicas, a.hasAnswered), slices.DeleteFunc(reserve, a.hasAnswered))
	if needs := a.acceptsNeeded(); needs > len(o.replicas) {
		o.errs.add(nodeUnable, "the cluster", fmt.Sprintf("has too few nodes for -write-quorum %d", needs))
		return gaveUp
	}
	if len(a.accepted)+len(replicas) < a.acceptsNeeded() {
		if a.shouldSkipSlowReplicas() {
			return rejected
		}
		if o.awaitReplicas() {
			return tryAgain
		}
		return gaveUp
	}
	req := &wire.Request{Op: a.op, ReplicaSet: o.set, Key: o.key, Record: a.rec, Base: a.base, Bulk: IsBulk(o.ctx),
		Parent: a.parent, AskedFirst: a.askedFirst}
	r := o.newRound(req, nil, reserve)
	for _, replica := range replicas {
		r.send(replica, req)
	}
	if a.op == wire.OpWrite {
		o.releaseBarrier()
	}
	res := a.collectReplies(r)
	a.copyInDoubt = a.copyInDoubt || r.pending > 0
	o.maybeStored = o.maybeStored || (!a.rewriteOnly && !a.noEffect())
	r.end()
	return res
}

// acceptsNeeded returns how many replicas must accept the record.
func (a *attempt) acceptsNeeded() int {
	if a.rewriteOnly {
		return a.o.quorumSize
	}
	return a.o.c.acceptsForValue(len(a.o.replicas))
}

// collectReplies counts the replies of round r until a write quorum has accepted the record, the record is
// rejected, or the round ends without a quorum.
func (a *attempt) collectReplies(r *round) result {
	for len(a.accepted) < a.acceptsNeeded() {
		if a.neverSeen() {
			return rejected
		}
		if len(a.rejected) > len(a.o.replicas)-a.acceptsNeeded() { // a write quorum is no longer possible
			if a.rewriteOnly || r.pending == 0 {
				return rejected
			}
			r.failed = nil // wait for the pending replies, but don't retry the replicas that failed
		}
		if r.skipSlowReplicas && r.pending == 0 && !a.o.overloaded {
			// Don't retry the replicas that failed: they may keep failing for a long time.
			return rejected
		}
		reply, res := r.nextReply()
		if res != answered {
			return res
		}
		a.countReply(reply)
		r.skipSlowReplicas = a.shouldSkipSlowReplicas()
	}
	return committed
}

// shouldSkipSlowReplicas reports whether a replica has rejected the record and the attempt should stop waiting for
// slow replicas, because reading the key is quicker. A plain write keeps waiting, since the slow replies may be the
// only evidence of its outcome. But it doesn't wait for replicas that are down, which can last for hours. Nor does it
// wait for silent ones if it has asked first: only then can resolveOutcome place it before a newer plain write.
func (a *attempt) shouldSkipSlowReplicas() bool {
	return len(a.rejected) > 0 && (a.op != wire.OpWrite || a.unansweredAreDown())
}

// unansweredAreDown reports whether at least a quorum of replicas has answered, by accepting or rejecting the
// record, and all other replicas are failing their health checks, or are silent and the write has asked first.
func (a *attempt) unansweredAreDown() bool {
	awaited := func(r placement.Replica) bool {
		isSkipped := a.askedFirst && a.o.c.peers.Silent(r.ID)
		return r.Passing && !a.hasAnswered(r) && !isSkipped
	}
	return len(a.accepted)+len(a.rejected) >= a.o.quorumSize && !slices.ContainsFunc(a.o.replicas, awaited)
}

func (a *attempt) hasAnswered(r placement.Replica) bool {
	return slices.Contains(a.accepted, r.ID) || slices.Contains(a.rejected, r.ID)
}

// countReply records what one reply says about the record: the replica accepted it, rejected it, or may have stored
// it. A node that couldn't store the record is remembered, so that later Puts read the version first.
func (a *attempt) countReply(reply wire.Reply) {
	resp := &reply.Response
	switch {
	case resp.Status == wire.OK, a.op == wire.OpWrite && resp.EverHeld == wire.HeldAccepted:
		a.accepted = append(a.accepted, reply.Node)
		a.stored = true
		return
	case resp.Status == wire.Rejected, resp.Status == wire.OldEpoch:
		a.rejected = append(a.rejected, reply.Node)
		if resp.EverHeld == wire.HeldNever {
			a.neverHeld++
		} else if resp.Status == wire.Rejected && a.rec.Collides(resp.Version) {
			a.collisions++
		}
		return
	case resp.Status == wire.Failed, reply.Err != nil && !errors.Is(reply.Err, wire.ErrNotSent):
		a.copyInDoubt = true
	}
	// Remember that the node couldn't store the record, so that later Puts read before they write. Don't do so for an
	// overloaded node, since those reads would add to its load.
	if reply.Err == nil && resp.Status != wire.Overloaded {
		a.o.c.refusingNodes.add(reply.Node, refusalTTL)
	}
}

// noEffect reports whether no replica holds the record, or ever will.
func (a *attempt) noEffect() bool { return !a.stored && !a.copyInDoubt }

// retryCollision handles a plain write that was rejected because a replica holds another value with the same Consul
// index. It reports whether to send the write a second time under the same version, and if so pauses and resets the
// counts of rejections.
//
// A replica that rejects a colliding write can't promise never to hold it, since it may still get a copy from
// another replica. So the write can't simply be retried under a higher version. But the rejection shows that the
// replica had nothing newer. If a majority had nothing newer, that is as good as having read the key's versions
// first, so askedFirst is set. Replicas acknowledge such a write once they hold a newer plain write, and order it
// just before that write.
//
// On a busy key, a newer write is likely to arrive during the pause. Replicas then acknowledge the second try, and
// resolveOutcome needn't run its ballot. That ballot would harm the other writes in flight: after promising it,
// replicas could no longer report that they never held those writes, which could then end with unknown outcomes.
func (a *attempt) retryCollision() bool {
	o := a.o
	if a.op != wire.OpWrite || a.collisions == 0 {
		return false
	}
	a.askedFirst = a.askedFirst || len(a.accepted)+a.collisions >= majority(len(a.set.Nodes))
	if !a.askedFirst || a.resent || time.Until(o.deadline) < o.c.timing.nearDeadline+o.c.timing.hedgeAfter {
		return false
	}
	o.pause(reqtrace.SameKey, o.c.timing.hedgeAfter)
	a.rejected, a.neverHeld, a.collisions, a.resent = nil, 0, 0, true
	return true
}

// neverSeen reports whether no client has read the record or ever will, even though a replica may hold it. For
// example, replica A holds the record, and B and C never did and never will. Every majority includes B or C, so no
// majority can accept the record. The argument fails if a replica of an earlier epoch may hold a copy.
func (a *attempt) neverSeen() bool {
	n := len(a.o.replicas)
	return a.op == wire.OpWrite && !a.inEarlierEpoch && a.neverHeld >= n-majority(n)+1
}
