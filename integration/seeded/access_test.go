package seeded

import "testing"

const (
	guardTests = "./gateway/auth/authz -run "
	tokenTests = "./gateway/auth/consulacl -run "
	// randomTokens compares the gateway's verdicts with those of a real Consul.
	randomTokens = "./gateway/handlers/consulkv -run TestRandomTokensHaveTheRightsThatConsulGivesThem"
	keyRules     = "gateway/auth/consulacl/internal/keyrules/keyrules.go"
	revisions    = "gateway/auth/consulacl/revision.go"
)

// accessBugs each reveal a name or a value that a token may not read.
var accessBugs = []testedBug{
	{bug{"refused name gets the verdict of its substitute", "gateway/auth/consulacl/consul.go",
		"answer.unasked = false,", "answer.unasked = answer.Allowed[i],"},
		tokenTests + "TestARefusedNameIsDeniedIfKeysAreAskedAbout"},
	{bug{"refused name allowed to every token", "gateway/auth/consulacl/names.go", "if self.IsManagement {", "if self.IsManagement || true {"},
		tokenTests + "TestARefusedNameIsDeniedIfKeysAreAskedAbout"},
	{bug{"policy of another datacenter applied", "gateway/auth/consulacl/grants.go",
		"!slices.Contains(p.Datacenters, settings.Datacenter)", `slices.Contains(p.Datacenters, "")`}, randomTokens},
	{bug{"key_prefix rule overrides a key rule", keyRules, "if exact != noRule {", "if false {"}, randomTokens},
	{bug{"first key_prefix rule decides", keyRules, "case len(match.name) > longest:", "case longest < 0:"}, randomTokens},
	{bug{"default policy always denies", "gateway/auth/consulacl/grants.go", "rules.Default = keyrules.Write", "rules.Default = keyrules.Deny"},
		randomTokens},
	{bug{"write wins over deny in another policy", keyRules, "access = max(access, match.access)", "access = min(access, match.access)"},
		randomTokens},
	{bug{"last key rule of a name wins", keyRules, "exact = max(exact, p.keys[i].access)", "exact = p.keys[i].access"}, randomTokens},
	{bug{"last rule of a policy wins", "gateway/auth/consulacl/internal/keyrules/parse.go", "max(accesses[r.Name], access)", "access"},
		randomTokens},
	{bug{"read includes list", "gateway/auth/consulacl/consul.go", "List: keyrules.List", "List: keyrules.Read"}, randomTokens},
	{bug{"recursive delete ignores the rules below", "gateway/auth/consulacl/prefix.go",
		"!rules.AllowAll(keyrules.Write, prefix)", "!rules.Allow(keyrules.Write, prefix)"}, randomTokens},
	{bug{"list ignores a key rule below", keyRules, "range p.keys.under(prefix)", "range p.keys[:0]"}, randomTokens},
	{bug{"list ignores a key_prefix rule below", keyRules, "range p.prefixes.under(prefix)", "range p.prefixes[:0]"}, randomTokens},
	{bug{"old secret renewed by its accessor", "gateway/auth/consulacl/fetch.go", "!found.Created.Equal(self.Created)", "false"},
		tokenTests + "TestRevocationsTakeEffectWithinTheTTL"},
	{bug{"stale rules used in isolation", "gateway/auth/consulacl/outage.go", " && !ac.isolation.hasFollowed(at)", ""},
		tokenTests + "TestAnIsolatedProgramStopsServingTokens"},
	{bug{"outage revives denied rules", "gateway/auth/consulacl/grants.go", "g.usableUntil = time.Time{}", ""},
		tokenTests + "TestAnOutageBringsBackNoRight"},
	{bug{"changed revision renews rules", revisions, "current != last.Revision || ", ""},
		tokenTests + "TestRevocationsReachAFleet"},
	{bug{"revision renews rules from before it", revisions, "g.at.After(unchanged.since) && ", ""},
		tokenTests + "TestRevocationsReachAFleet"},
	{bug{"reader sees denied excludes", "gateway/handlers/mirrors/mirrors.go", "c.Exclude = readable", "_ = readable"},
		"./gateway/handlers/mirrors -run TestAReaderSeesOnlyTheExcludedPrefixes"},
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
	{bug{"broad rule opens old values", "gateway/auth/authz/oldvalues.go", " && !may.Has(1)", ""},
		guardTests + "TestOnlyARuleForTheBackupKey"},
	{bug{"token reads the authors of all folders", "gateway/auth/authz/ownkeys.go", "return errPrivateKey", "return nil"},
		guardTests + "TestNoTokenOpensTheKeys"},
}

func TestEachBugOfAccessIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, accessBugs)
}
