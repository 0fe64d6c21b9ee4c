package seeded

import "testing"

// memberBugs each break a rule of deploy/docs/clusters.md about which processes take part.
var memberBugs = []testedBug{
	{bug{"a node that runs twice serves twice", "hashring/membership/double.go",
		"err == nil && rank < own:", "err == nil && rank < own && false:"},
		"./hashring/membership -run TestADouble"},
	// Either of the two rules keeps the quorums together, so this bug breaks both.
	{bug{"clone serves, and new gateways prefer it", "hashring/membership/source.go", "if o.Peers != nil {",
		`listed := registered
		registered = func(ctx context.Context, q Question) (Registrations, uint64, error) {
			r, index, err := listed(ctx, q)
			for i := range r.Entries {
				r.Entries[i].Created = ^r.Entries[i].Created
			}
			return r, index, err
		}
		if false {`},
		"./integration/simulation -run ^TestSimulation$ -status=clone -seeds 12"},
	{bug{"double looked for only at the start", "hashring/membership/double.go",
		"if s.Members.Snapshot() != nil {", "if s.Members.Snapshot() != nil && pause == clearEvery {"},
		"./hashring/membership -run TestADoubleStops"},
	{bug{"placement only from the agent", "hashring/membership/source.go", "s.guard.run, s.followPeers", "s.guard.run"},
		"./hashring/membership -run TestANodeWithoutItsAgent"},
	{bug{"foreign placement learned from a node", "hashring/membership/roster.go", "!later.SameCluster(doc) || ", ""},
		"./hashring/membership -run TestANodeLearnsNoUnusablePlacement"},
	{bug{"unreachable node adds itself", "node/controller/reach.go", "if s.rosters == nil {", "if true {"},
		"./node/controller -run TestANodeJoinsOnly"},
	{bug{"lone empty node founds a cluster", "node/controller/propose.go", "case len(nodes) < expected:", "case false:"},
		"./deploy/ringkv/clustercmd -run TestALoneEmptyNode"},
	{bug{"one node without -bootstrap-expect undoes it", "node/controller/propose.go",
		"max(expected, c.BootstrapExpect)", "c.BootstrapExpect"}, "./node/controller -run TestFoundingTakes"},
	{bug{"the only node can't be replaced", "node/controller/remove.go", "allLost := len(nodes) == 0", "allLost := false"},
		"./deploy/ringkv/clustercmd -run TestTheOnlyNodeIsReplaced"},
}

func TestEachBugOfMembersIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, memberBugs)
}
