package coordinator

import (
	"time"

	"ringkv/hashring/base/reqtrace"
	"ringkv/hashring/protocol/record"
)

// This file lets a gateway that is far from every quorum write a key that nearer gateways keep busy. Its version is
// older on arrival than those that the others have made meanwhile, and they preempt its ballot without noticing. So
// after a refusal, it dates the next try at the time when that should end. With a round trip of 150 ms:
//
//	  0 ms   the far gateway prepares a ballot that is dated 315 ms
//	 75 ms   the near replicas promise it, and refuse versions of the present time. Near gateways wait
//	225 ms   the accept arrives, and near gateways go on, with versions just above that date
//	315 ms   all of them answer. Had the far gateway died, near gateways would go on now
//
// To the replicas, this is a gateway whose clock is a little ahead. Safety rests on no date and on no wait: see
// TestHistoriesWithArbitraryDates in the models. The date comes from the gateway's own clock, and never from another
// version, so leads don't add up. It stays out of Request.Base, so replicas still notice a clock that is wrong.

const (
	ballotTrips = 2 // round trips of a prepare and its accept
	passesTrips = 5 // round trips of the ballots under way, and of two passes of a list
)

// lead returns how far ahead a version is dated that has to last for so many round trips, and for the replicas' work.
func (o *register) lead(trips int, trip time.Duration) time.Duration {
	return min(time.Duration(trips)*trip+o.c.timing.hedgeAfter, record.MaxCeilingLead)
}

// farDate returns the version that the next try has to exceed, if that takes so many round trips. It returns zero if
// the operation hasn't been outbid, if a quorum is near, if no node is, or if a replica has found a version too far ahead.
func (o *register) farDate(trips int) record.Version {
	if !o.outbid || o.tooFarAhead || !o.isFarFromQuorum() || !o.hasNearNode() {
		return record.Version{}
	}
	return record.At(o.c.clock.Now().Add(o.lead(trips, o.quorumTrip())))
}

func (o *register) isFarFromQuorum() bool { return o.quorumTrip() >= farTrip && !o.outrunsFarZone() }

// hasNearNode reports whether other gateways can tell how far away this one is. They measure only their distances to
// nodes, and followsFarDate goes by those. A date has lost half a round trip of its lead when it arrives, which allows
// for a node that is a quarter of a round trip nearer to them.
func (o *register) hasNearNode() bool { return o.distances.Nearest() <= o.quorumTrip()/4 }

// outrunsFarZone reports whether this gateway finishes a whole ballot within one round trip to the farthest zone.
func (o *register) outrunsFarZone() bool {
	farthest := o.distances.Farthest()
	return farthest >= farTrip && ballotTrips*o.quorumTrip() < farthest
}

// followsFarDate reports whether a version lies ahead, by no more than a far gateway may have dated one. Its write is
// answered only at that date. Otherwise history would show the client's next write, of another key, before this one.
func (o *register) followsFarDate(v record.Version) bool {
	farthest := o.distances.Farthest()
	if farthest < farTrip {
		return false
	}
	ahead := v.Moment().Sub(o.c.clock.Now())
	return ahead > 0 && ahead <= o.lead(ballotTrips, farthest)
}

// awaitFarBallot waits while the highest known ballot is dated ahead and unfinished, if a far gateway may have dated
// it. Whatever the date is, it waits no longer than such a ballot takes, and leaves most of the operation's time.
func (o *register) awaitFarBallot() {
	if o.highestSeen.IsZero() || !o.outrunsFarZone() {
		return
	}
	began := time.Now()
	defer func() { o.waitedForFar += time.Since(began) }()
	ahead := o.highestSeen.Moment().Sub(o.c.clock.Now())
	until := time.Now().Add(min(ahead, o.lead(ballotTrips, o.distances.Farthest()), time.Until(o.deadline)/4))
	for time.Now().Before(until) && o.ctx.Err() == nil {
		read, err := o.queryQuorum(versionsOnly)
		if err != nil || o.openBallot(&read).IsZero() {
			return
		}
		o.releasePermit()
		o.releaseBarrier()
		o.pause(reqtrace.SameKey, min(o.c.timing.hedgeAfter, time.Until(until)))
	}
}
