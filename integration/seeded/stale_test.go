package seeded

import "testing"

// staleSeeds has each way into an outage twice.
const staleSeeds = "./integration/simulation -run ^TestSimulation$ -tags=smallring,nomsgpack -seeds 12 -status=last-replica"

// staleBugs let a read with ?stale lack what it claims to have, or make a list cost more than it must.
var staleBugs = []testedBug{
	{bug{"stale list leaves out a slot without a replica", "gateway/core/internal/listmerge/standin.go",
		"return time.Time{}, false", "continue"},
		staleSeeds},
	{bug{"replica of an earlier epoch stands in", "gateway/core/internal/listmerge/standin.go",
		"h.Since != base", "h.Since > base"},
		"./gateway/core/internal/listmerge -run StandsIn"},
	{bug{"replica without a proof stands in", "gateway/core/internal/listmerge/standin.go",
		"|| !proven ||", "|| !proven && age > 0 ||"},
		staleSeeds},
	{bug{"node has a proof without any comparison", "node/repair/proof.go",
		"needed := len(s.set.Nodes) - s.mayDoubt()", "needed := 1"},
		staleSeeds},
	{bug{"two of five replicas make a proof", "node/repair/proof.go",
		"needed := len(s.set.Nodes) - s.mayDoubt()", "needed := 2"},
		"./integration/inprocess -run TwoOfFiveReplicas"},
	{bug{"node that was away stands in", "hashring/placement/view.go",
		"p.Passing && !p.back.After(since)", "p.Passing"},
		staleSeeds},
	{bug{"pause during an outage ends stale reads", "hashring/placement/silence.go",
		"others <= len(set.Nodes)/2", "others < 0"},
		"./integration/inprocess -run TheFirstStaleRead/killed"},
	{bug{"each stale read waits anew", "gateway/handlers/consulkv/stale.go",
		" - time.Since(loss.since)", ""},
		"./integration/inprocess -run TheFirstStaleRead/killed"},
	{bug{"stale read waits for the table of rollouts", "gateway/handlers/consulkv/stale.go",
		"s.openView(opening,", "s.openView(r.Context(),"},
		"./integration/inprocess -run TheFirstStaleRead/hung"},
	{bug{"stale answer claims to be new", "gateway/handlers/consulkv/stale.go",
		"age.Milliseconds()+1", "min(age.Milliseconds(), 1)"},
		staleSeeds},
	{bug{"list of a cached folder is held twice", "gateway/core/foldercache/folder.go",
		"coordinator.WithStallTimeout(context.WithoutCancel(ctx), left)", "context.WithoutCancel(ctx)"},
		"./integration/inprocess -run OneOfThreeNodes"},
	{bug{"list of names fetches the values", "gateway/handlers/list/scan.go",
		"SkipShown = !l.values, true", "SkipShown = false, true"},
		"./integration/inprocess -run ListOfNamesCosts"},
}

func TestEachBugOfStaleReadsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, staleBugs)
}
