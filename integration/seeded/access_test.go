package seeded

import "testing"

const guardTests = "./gateway/auth/authz -run "

// accessBugs each reveal a name or a value that a token may not read.
var accessBugs = []testedBug{
	{bug{"refused name gets the verdict of its substitute", "gateway/auth/consulacl/consul.go",
		"answer.unasked = false,", "answer.unasked = answer.Allowed[i],"},
		"./gateway/auth/consulacl -run TestRulesHoldForNamesThatConsulRefuses"},
	{bug{"refused name authorized by an unreliable agent", "gateway/auth/consulacl/names.go",
		"policy != globalManagement", `policy == ""`},
		"./gateway/auth/consulacl -run TestAnUnreliableAgentAllowsNoRefusedName"},
	{bug{"agent's verdict cached as long as the leader's", "gateway/auth/consulacl/cache.go", "case r.byAgent:", "case false:"},
		"./gateway/auth/consulacl -run TestAnAgentsAnswerIsSoonCheckedAgain"},
	{bug{"decision authorized by its name", "gateway/auth/consulacl/client.go",
		"if record.IsDecisionKey(key) {\n\t\treturn errDecision", "if false {\n\t\treturn errDecision"},
		"./gateway/auth/consulacl -run TestNoClientHasRightsOnDecisions"},
	{bug{"history fails on decisions", "gateway/auth/authz/history.go",
		"answer.Next != nil && p.client.isPrivate(answer.Next.Key)", "false"},
		"./node/api -run TestCursorsStepOverDecisions"},
	{bug{"history authorized from the cursor on", "gateway/auth/authz/history.go",
		"q, q.After != asof.Place{}", "q, false"},
		"./node/api -run TestTheStatusDoesNotDependOnTheCursor"},
	{bug{"denied keys behind a cursor reported", "gateway/auth/authz/scan.go",
		"s.position = s.names.behind(last)", ""},
		guardTests + "TestScansShow"},
	{bug{"header names a denied key", "gateway/auth/authz/report.go",
		"!readable[key].Denied()", "readable != nil"},
		guardTests + "TestNameLeftOut"},
	{bug{"tree has a denied key", "gateway/auth/authz/transaction.go", "delete(held, name)", ""},
		guardTests + "TestSnapshotsLeaveOut"},
	{bug{"broad rule opens old values", "gateway/auth/authz/oldvalues.go", " && !backup.Has(1)", ""},
		guardTests + "TestOnlyARuleForTheBackupKey"},
	{bug{"token reads the authors of all folders", "gateway/auth/authz/ownkeys.go", "return errPrivateKey", "return nil"},
		guardTests + "TestNoTokenOpensTheKeys"},
}

func TestEachBugOfAccessIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, accessBugs)
}
