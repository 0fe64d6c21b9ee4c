package seeded

import "testing"

// oldBallotBugs drop a ballot too early, or make plain writes pay for one.
var oldBallotBugs = []testedBug{
	{bug{"ballot dropped above the fence", "node/replica/oldballots.go", "if b.r.fenceCovers(slot, own.Ballot) {", "if true {"},
		"./node/replica -run TestAWriteBelowADroppedBallot"},
	{bug{"ballot dropped for a fence that is only staged", "node/replica/oldballots.go",
		"if b.r.fenceCovers(slot, own.Ballot) {", "if !own.Ballot.After(b.state(slot).Fence) {"},
		"./node/replica -run TestOnlyADurableFence"},
	{bug{"open ballot dropped", "node/replica/oldballots.go", "|| isOpen {", "|| isOpen && false {"},
		"./node/replica -run TestAnOpenBallotIsKept"},
	{bug{"fence raised by a clock that is ahead", "node/replica/oldballots.go", "written.Before(now)", "false"},
		"./node/replica -run TestTheFenceForOldBallots"},
	{bug{"fence raised on a full disk", "node/replica/oldballots.go", " && !b.r.DiskFull()", ""},
		"./node/replica -run TestTheFenceForOldBallots"},
	{bug{"fence raised for a recent ballot", "node/replica/oldballots.go", "-2 * lag", "-lag"},
		"./node/replica -run TestARecentBallot"},
	{bug{"head taken for a record above the fence", "node/replica/oldballots.go",
		" && r.fenceCovers(hashring.SlotOf(key), h.Version)", " && hashring.Slots > 0"},
		"./node/replica -run TestARecentBallot"},
	{bug{"record read for a ballot below the fence", "node/replica/prefetch.go", "r.headSuffices(req.Key, h)", "h.Plain()"},
		"./node/replica -run TestOldBallotsCost"},
	{bug{"record read for a read of its head", "node/replica/read.go", "!h.Damaged && !h.Marked", "h.Plain()"},
		"./node/replica -run TestARecentBallot"},
	{bug{"carried ballot not cached", "node/replica/marked.go", "!rec.Derived && !rec.Ballot.IsZero()", "false"},
		"./node/replica -run TestARecentBallot"},
}

// slowBackfillBugs make a backfill copy or read far more than it needs.
var slowBackfillBugs = []testedBug{
	{bug{"digests compared without a pause", "node/repair/wholeslots.go", "if round > 0 {", "if false {"},
		"./node/repair -run TestABriefFault"},
	{bug{"own history searched past the key", "node/repair/ownlines.go", " || o.query.After.Key > to.Key", ""},
		"./node/repair -run TestALookupInOwnHistory"},
	{bug{"own history searched from its start", "node/repair/ownlines.go", "start > o.query.After.Key", "false"},
		"./node/repair -run TestALookupInOwnHistory"},
	{bug{"current record taken for a replaced one", "node/repair/ownlines.go", "key[:len(key)-1]", "key"},
		"./node/repair -run TestALookupInOwnHistory"},
}

func TestEachBugOfOldBallotsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, oldBallotBugs)
}

func TestEachBugOfSlowBackfillsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, slowBackfillBugs)
}
