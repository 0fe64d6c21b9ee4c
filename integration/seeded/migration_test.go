package seeded

import "testing"

const (
	migration      = "gateway/internal/migration/"
	migrationTests = "./gateway/internal/migration -run "
)

// migrationBugs take out the rules in gateway/internal/migration/README.md.
var migrationBugs = []testedBug{
	{bug{"no table read after a write", migration + "guard.go",
		"err := a.run(k, run)", "a.checked, a.valid = k == writing, true; err := a.run(k, run)"},
		migrationTests + "TestRule1"},
	{bug{"no table read after a read", migration + "guard.go",
		"err := a.run(k, run)", "a.checked, a.valid = k != writing, true; err := a.run(k, run)"},
		migrationTests + "TestRule2"},
	{bug{"owner compared instead of turn", migration + "guard.go",
		".turn == a.turn", ".consul == a.consul"},
		migrationTests + "TestRule3"},
	{bug{"responses while the folder is closed", migration + "guard.go",
		"l.move.Step == closed ||", "l.move.Step == closed && k == writing ||"},
		migrationTests + "TestRule4"},
	{bug{"no copy while the folder is closed", migration + "mover.go",
		"return v.pass(ctx, v.write)", "return v.pass(ctx, nil)"},
		migrationTests + "TestRule5"},
	{bug{"switch by a cancelled mover", migration + "mover.go",
		"own = t.Move.is(v.ID); own", "own = true; own"},
		migrationTests + "TestRule6"},
	{bug{"mover's transaction without a fence", migration + "copy.go",
		"Verb: consul.KVCheckIndex", "Verb: consul.KVGet"},
		migrationTests + "TestRule7"},
	{bug{"mover's large value without a fence", migration + "copy.go",
		`query := url.Values{"cas": {`, `query := url.Values{"unused": {`},
		migrationTests + "TestRule7"},
	{bug{"earlier mover's keys not settled", migration + "copy.go",
		"v.settle(ctx, last.Doubt)", "v.settle(ctx, nil)"},
		migrationTests + "TestRule8"},
	{bug{"move not confirmed within the ballot", migration + "copy.go",
		", v.confirm(running))", ")"},
		migrationTests + "TestRule8"},
	{bug{"holders not compared", migration + "compare.go",
		"same && oldHolder == ours.Holder()", "same"},
		migrationTests + "TestHeldLocksMove"},
	{bug{"placeholder without the holder", migration + "copy.go",
		"Key: rec.Key, Lock: rec.Lock,", "Key: rec.Key,"},
		migrationTests + "TestHeldLocksMove"},
	{bug{"table read that began earlier is shared", migration + "follow.go",
		"before := m.reads.Load()", "before := m.reads.Load() - uint64(len(m.reading))"},
		migrationTests + "TestRequestsShareOnlyLaterReads"},
	{bug{"write acknowledged without a lease", migration + "lease.go",
		"t.Sub(*began) < leaseTime && t.Round(0).Sub(began.Round(0)) < leaseTime", "true"},
		migrationTests + "TestALateWatch"},
	{bug{"new folder checked within a lease", migration + "enter.go",
		"poll.Pause(ctx, leaseWait)", "poll.Pause(ctx, drainTime)"},
		migrationTests + "TestALateWatchHidesNoWrite"},
	{bug{"release within a lease", migration + "mover.go",
		"v.claimed.Add(leaseWait-drainTime)", "v.claimed"},
		migrationTests + "TestALateWatchLosesNoWrite"},
	{bug{"changed pin checked within a lease", migration + "lease.go",
		"since.Add(leaseWait)", "since.Add(drainTime)"},
		migrationTests + "TestALateWatchGivesALock"},
	{bug{"lease renewed by another table's copy", migration + "lease.go",
		"return c.Version == known", "return true"},
		migrationTests + "TestAProgramThatIsCutOff"},
	{bug{"keys taken before the copy has the change", migration + "tablecopy.go",
		"} else if !write {\n\t\treturn nil, nil", "} else if !write {\n\t\treturn t, nil"},
		migrationTests + "TestNoKeysAreTaken"},
	{bug{"read by the copy of a lost table", migration + "guard.go",
		"l.lost || l.fromCopy ||", "l.lost ||"},
		migrationTests + "TestTheCopyOfALostTable"},
	{bug{"lost pins not recalled", migration + "tablecopy.go",
		"err == nil && !t.hasLostPinsOf(c.Table)", "err == nil"},
		migrationTests + "TestALockInConsulGetsNoSecondHolder"},
	{bug{"stray replaced within the mover's ballot", migration + "copy.go",
		"v.checkReplaced(held, rec), ", ""},
		migrationTests + "TestAStrayAmongTheCopies"},
	{bug{"write in another datacenter not checked afterwards", migration + "datacenters.go",
		"} else if !writes {", "} else if !writes || err == nil {"},
		migrationTests + "TestAnAdoptionInAnotherDatacenter"},
	{bug{"lease from during a move trusted", migration + "guard.go",
		"l != nil && l.locate(spans).moving {", "false {"},
		migrationTests + "TestALeaseFromDuringARelease"},
}

func TestEachBugOfMigrationIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, migrationBugs)
}
