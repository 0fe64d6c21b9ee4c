package seeded

import "testing"

const raiseTests = "./node/controller -run TestRaise"

// replicaBugs each break a rule of raising the number of replicas.
var replicaBugs = []testedBug{
	{bug{"one node's flag raises the replicas", "node/controller/raise.go",
		"asked = min(asked, s.present[i].Replicas)", "asked = max(asked, s.present[i].Replicas)"},
		"./integration/simulation -run ^TestSimulation$ -tags=smallring,nomsgpack -growth=raise -seeds 12"},
	{bug{"raise beside a node that fails its check", "node/controller/raise.go", " || s.present[i].Failing", ""},
		raiseTests},
	{bug{"raise to more replicas than nodes", "node/controller/raise.go", "asked > len(s.stored.Nodes)", "false"},
		raiseTests},
	{bug{"raise during a move", "node/controller/raise.go", "s.catchingUp(); len(ids) > 0", "s.catchingUp(); false"},
		raiseTests},
	{bug{"raise without room", "hashring/placement/replicas.go",
		"d.shortfalls(d.Nodes, replicas, rooms)", "d.shortfalls(d.Nodes, d.Replicas, rooms)"}, raiseTests},
	{bug{"eviction goes by the flag", "node/controller/propose.go", "left < s.stored.Replicas", "left < s.replicas"},
		raiseTests},
	{bug{"first nodes take the controller's replicas", "node/controller/propose.go",
		"placement.First(nodes, replicas, why)", "placement.First(nodes, s.replicas, why)"},
		"./node/controller -run TestFirstNodes"},
	{bug{"write quorum from before the raise", "gateway/core/coordinator/coordinator.go",
		"max(c.opt.WriteQuorum, majority(n))", "cmp.Or(c.opt.WriteQuorum, majority(n))"},
		"./gateway/core/coordinator -run TestAWriteQuorumFromBefore"},
	{bug{"only replica is set aside before a raise", "node/server/storage.go",
		"min(last.Replicas, len(last.Nodes))", "min(flag, len(last.Nodes))"},
		"./node/server -run TestLostDataIsSetAside"},
}

func TestEachBugOfReplicasIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, replicaBugs)
}
