package seeded

import "testing"

const inProcessTests = "./integration/inprocess -tags=smallring,nomsgpack -run "

// distanceBugs cost round trips or bytes between zones, or save them wrongly.
var distanceBugs = []testedBug{
	{bug{"read begins at any replica", "gateway/core/coordinator/register.go",
		"distance.NearestFirst(o.distances,", "distance.NearestFirst(nil,"},
		inProcessTests + "TestNoReadWaitsForAFarZone"},
	{bug{"far node counts as silent", "hashring/protocol/wire/timeouts.go", "silentAfter + n.pool.RoundTrip(n.node)", "silentAfter"},
		inProcessTests + "TestAFarNodeDoesNotCountAsSilent"},
	{bug{"new replica copies from any holder", "node/replica/copy.go", "= r.nearestHolder(d)", "= d.Holder"},
		inProcessTests + "TestAJoiningNodeTakesValues"},
	{bug{"lease is renewed after the write", "gateway/migration/internal/follower/lease.go",
		"poll.Wake(f.lease.wanted)", "_ = poll.Wake"},
		inProcessTests + "TestRoundTripsAndBytes/150ms"},
	{bug{"one zone wins each contended write", "gateway/core/coordinator/latch.go", "p.awaitTurn()", ""},
		inProcessTests + "TestEachZoneWins"},
	{bug{"far ballot is dated when it is sent", "gateway/core/coordinator/far.go",
		"if !o.outbid || o.tooFarAhead ||", "if true || o.tooFarAhead ||"},
		inProcessTests + "TestAFarClientIsServed/^PUT$"},
	{bug{"far write waits for agreement on a key that ballots keep busy", "gateway/core/coordinator/replace.go",
		"needsBallot = isBusy &&", "needsBallot = false &&"},
		"./gateway/core/coordinator -run TestWhatAReplaceSends"},
	{bug{"far write passes the intent of a lock", "gateway/core/coordinator/replace.go", " && !f.blockedByBallot", ""},
		"./gateway/core/coordinator -run TestWhatAReplaceSends"},
	{bug{"near writer waits for any date", "gateway/core/coordinator/far.go",
		"min(ahead, o.lead(ballotTrips, o.distances.Farthest()), time.Until(o.deadline)/4)", "ahead"},
		"./gateway/core/coordinator -run TestHowLongAWriterWaits"},
	{bug{"gateway without a near node dates ahead", "gateway/core/coordinator/far.go", " || !o.hasNearNode() {", " {"},
		inProcessTests + "TestHistoryKeepsAClientsWritesInOrder"},
	{bug{"write of a locked key is answered before its date", "gateway/core/coordinator/replace.go", "defer p.commitWait()", ""},
		"./gateway/core/coordinator -run TestAWriteAfterAFarDate"},
	{bug{"transaction is answered before its date", "gateway/core/coordinator/early.go",
		"!r.members[0].leadingBallot.Moment().After(r.c.clock.Now())", "true"},
		"./gateway/core/coordinator -run TestAWriteAfterAFarDate"},
	{bug{"hold ends before a far list", nodeHolds, "min(length, wire.MaxFarHold)", "min(length, wire.MaxHold)"},
		inProcessTests + "TestAFarClientIsServed/busy_semaphore"},
	{bug{"waiter loses to a session that has ended", "gateway/handlers/consulkv/sessions.go",
		"write); err != nil || t.unconfirmed == nil {", "write); true {"},
		"./gateway/handlers/consulkv -run TestAWaiterFinds"},
	{bug{"digest of a status leaves out the records", "node/replica/status.go", ", s.Digest} {", "} {"},
		"./node/replica -run TestTheDigestOfAStatus"},
}

func TestEachBugOfDistancesIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, distanceBugs)
}
