package coordinator

import "time"

// timing has the durations that follow from -timeout. Those that are a part of an operation's remaining
// time stand where they are used.
type timing struct {
	timeout, hedgeAfter time.Duration // see Options

	latchWait     time.Duration // longest wait for a key's latch: a ballot begun later could end as unknown
	finishWrite   time.Duration // what a write that has been sent gets in any case, so that it isn't left unknown
	resolvePause  time.Duration // between tries to resolve a write in doubt: the overload needs time to pass
	maxBackoff    time.Duration // leaves time for several tries
	nearDeadline  time.Duration // with less time left, a writer preempts nobody: all that waited would at once
	lastRead      time.Duration // with less, it stops reading: a read that timed out would blame the nodes
	maxHedgeGrace time.Duration // longest wait for other replicas after the first, so that a hedge can help
	maxBallotLead time.Duration // how far a ballot may lead a ceiling: its client has to wait for that time
	maxCeiling    time.Duration // how far ahead the ceiling of a Replace may lie: later locks wait for that time

	listRefetch   time.Duration // time that a list needs to ask again for values, rather than read each key
	slowListRound time.Duration // a longer round leaves so few tries that load is to blame for a failure
	feedWait      time.Duration // wait for a slow node's change feed, whose loss may cost a scan
	stragglerWait time.Duration // wait for a slow node whose answer spares a list many single reads
	placementWait time.Duration // wait for a placement that the nodes know, which spares a read of each slot
}

func newTiming(opt Options) timing {
	t := opt.Timeout
	return timing{timeout: t, hedgeAfter: opt.HedgeAfter,
		latchWait: t / 2, finishWrite: t / 2, resolvePause: t / 16, maxBackoff: t / 8, nearDeadline: t / 4,
		lastRead: t / 16, maxHedgeGrace: t / 8, maxBallotLead: t / 8, maxCeiling: t / 2,
		listRefetch: t / 2, slowListRound: t / 8, feedWait: t / 4, stragglerWait: t / 2, placementWait: t / 16}
}
