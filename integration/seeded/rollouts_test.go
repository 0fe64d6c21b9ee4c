package seeded

import "testing"

const (
	rolloutFaults = "./deploy/ringkv/changecmd -run TestFaultsAtEachMomentOfARollout"
	randomPlans   = "./integration/inprocess -run TestAReachedMachine"
)

// rolloutBugs show a planned value to the wrong machine, or for too long.
var rolloutBugs = []testedBug{
	{bug{"index falls after a rollout", "gateway/handlers/consulkv/index.go", "if q.view != nil {", "if false {"}, randomPlans},
	{bug{"plan hides an ordinary write", "gateway/core/foldercache/variant.go",
		".Version != replaces {", ".Version != replaces && false {"}, randomPlans},
	{bug{"lease ends late for waiting clients", "gateway/handlers/canary/table.go",
		"timeout = min(timeout, r.Until.Sub(s.now()))", "timeout += r.Until.Sub(s.now())"}, rolloutFaults + "/killed"},
	{bug{"abort succeeds before the commit", "gateway/handlers/canary/routes.go",
		`if stored.Passed && id == "" {`, "if false {"}, rolloutFaults + "/aborts"},

	// A wave passes without evidence.
	{bug{"watch of a crashing client counts", "gateway/handlers/canary/view.go", "ctx.Err() != nil || v.Outdated", "v.Outdated"},
		"./deploy/ringkv/changecmd -run TestRolloutOfAValueThatCrashes"},
	{bug{"key passes that only others watch", "deploy/ringkv/changecmd/rolloutwatchers.go", "!w.InRollout &&", "w.InRollout &&"},
		"./deploy/ringkv/changecmd -run TestRolloutOfAKeyThatOnlyOthers"},
	{bug{"new warning passes", "deploy/ringkv/internal/waves/checks.go", "len(added) > 0", "len(added) > 1"},
		"./deploy/ringkv/internal/waves"},
	{bug{"wave passes before its check has run", "deploy/ringkv/internal/waves/machine.go", "s.Checks.Hold(r.Hold)", "r.Hold"},
		"./deploy/ringkv/changecmd -run TestRolloutWaitsForASlowCheck"},
	{bug{"retry forgets the first attempt", "gateway/handlers/canary/routes.go", "to.Reached > e.Reached || ", ""},
		"./deploy/ringkv/changecmd -run TestRetriesOfARollout"},
	{bug{"revert during a rollout is up to date", "deploy/ringkv/internal/plan/plan.go", "err = p.checkRivals()", "_ = p.checkRivals()"},
		"./deploy/ringkv/changecmd -run TestARevertDuringARollout"},
}

func TestEachBugOfRolloutsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, rolloutBugs)
}
