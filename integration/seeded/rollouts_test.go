package seeded

import "testing"

const (
	rolloutFaults = "./deploy/ringkv -run TestFaultsAtEachMomentOfARollout"
	randomPlans   = "./integration/inprocess -run TestAReachedMachine"
)

// rolloutBugs show a planned value to the wrong machine, or for too long.
var rolloutBugs = []testedBug{
	{bug{"index falls after a rollout", "gateway/consulkv/index.go", "if q.view != nil {", "if false {"}, randomPlans},
	{bug{"plan hides an ordinary write", "gateway/internal/folders/variant.go",
		".Version != replaces {", ".Version != replaces && false {"}, randomPlans},
	{bug{"lease ends late for waiting clients", "gateway/internal/staging/table.go",
		"timeout = min(timeout, r.Until.Sub(s.now()))", "timeout += r.Until.Sub(s.now())"}, rolloutFaults + "/killed"},
	{bug{"abort succeeds before the commit", "gateway/internal/staging/routes.go",
		`if stored.Passed && id == "" {`, "if false {"}, rolloutFaults + "/aborts"},
}

func TestEachBugOfRolloutsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, rolloutBugs)
}
