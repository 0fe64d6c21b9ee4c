package seeded

import "testing"

const guardTests = "./gateway/internal/guard -run "

// accessBugs each reveal a name or a value that a token may not read.
var accessBugs = []testedBug{
	{bug{"refused name gets the verdict of its substitute", "gateway/access/consul.go",
		"answer.unasked = false,", "answer.unasked = answer.Allowed[i],"},
		"./gateway/access -run TestRulesHoldForNamesThatConsulRefuses"},
	{bug{"refused name authorized by an unreliable agent", "gateway/access/names.go",
		"policy != globalManagement", `policy == ""`},
		"./gateway/access -run TestAnUnreliableAgentAllowsNoRefusedName"},
	{bug{"agent's verdict cached as long as the leader's", "gateway/access/cache.go", "case r.byAgent:", "case false:"},
		"./gateway/access -run TestAnAgentsAnswerIsSoonCheckedAgain"},
	{bug{"decision authorized by its name", "gateway/access/client.go",
		"if record.IsDecisionKey(key) {\n\t\treturn errDecision", "if false {\n\t\treturn errDecision"},
		"./gateway/access -run TestNoClientHasRightsOnDecisions"},
	{bug{"history fails on decisions", "gateway/internal/guard/history.go",
		"answer.Next != nil && record.IsDecisionKey(answer.Next.Key)", "false"},
		"./node/api -run TestCursorsStepOverDecisions"},
	{bug{"history authorized from the cursor on", "gateway/internal/guard/history.go",
		"q, q.After != past.Place{}", "q, false"},
		"./node/api -run TestTheStatusDoesNotDependOnTheCursor"},
	{bug{"denied keys behind a cursor reported", "gateway/internal/guard/scan.go",
		"s.position = s.names.behind(last)", ""},
		guardTests + "TestScansShow"},
	{bug{"header names a denied key", "gateway/internal/guard/report.go",
		"!readable[key].Denied()", "readable != nil"},
		guardTests + "TestNameLeftOut"},
	{bug{"tree has a denied key", "gateway/internal/guard/transaction.go", "delete(held, name)", ""},
		guardTests + "TestSnapshotsLeaveOut"},
}

func TestEachBugOfAccessIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, accessBugs)
}
