package seeded

import "testing"

// stoppingBugs let a node with -stop-wait stop too early, or too late.
var stoppingBugs = []testedBug{
	{bug{"node stops while another is down", "node/server/stopping.go", `" is down", someStay`, `" is down", false`},
		inProcessTests + "TestStopWaitLetsFive"},
	{bug{"node waits though none stays", "node/server/stopping.go", `case why != "" && someStay:`, `case why != "":`},
		inProcessTests + "TestStopWaitHoldsUpNone"},
	{bug{"hiccup at the signal ends the wait", "node/server/stopping.go", "(answered || (isFirst && m.Passing()))", "(answered)"},
		inProcessTests + "TestStopWaitHoldsUpAnUpdate"},
}

func TestEachBugOfStoppingIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, stoppingBugs)
}
