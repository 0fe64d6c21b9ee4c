package seeded

import "testing"

const guardTests = "./gateway/internal/guard -run "

// accessBugs each reveal a name or a value that a token may not read.
var accessBugs = []testedBug{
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
