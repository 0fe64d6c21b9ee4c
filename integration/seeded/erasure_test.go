package seeded

import "testing"

const (
	eraseRun   = "gateway/handlers/erase/run.go"
	eraseTests = "./gateway/handlers/erase"
)

// erasureBugs let ringkv erase succeed while the secret is still there, or let it take more than the secret.
var erasureBugs = []testedBug{
	{bug{"files that were set aside pass for erased", eraseRun, "case report.SetAside:", "case false:"}, eraseTests},
	{bug{"last file not searched", eraseRun, "if report.Left == 0 {", "if report.Left <= 1 {"}, eraseTests},
	{bug{"erasure without a confirming round", eraseRun, "case round > 1 && !rewrote", "case !rewrote"}, eraseTests},
	{bug{"key not settled before its erasure", "gateway/handlers/erase/request.go",
		"e.Store.Settle(ctx, key, floor)", "error(nil)"}, eraseTests},
	{bug{"second leak skips the files that were clean", "node/store/jsonstore/erasekey.go",
		"erasureID{r.Key, r.UpTo, r.KnownSince}", "erasureID{key: r.Key}"},
		"./node/store/jsonstore -run TestEraseKeySearchesAgainForAnotherRequest"},
	{bug{"erasure of a folder's name succeeds", "deploy/ringkv/historycmd/erasename.go", "(ctx, c)\n\tif isFolder {", "(ctx, c)\n\tif isFolder && false {"},
		"./deploy/ringkv/historycmd -run TestEraseFailsForAWrongName"},
	{bug{"old copy deleted during an adoption", "gateway/migration/oldcopy.go", "if at.Moving {", "if false {"},
		"./gateway/migration -run TestNoOldCopyIsDeletedDuringAnAdoption"},
}

func TestEachBugOfErasureIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, erasureBugs)
}
