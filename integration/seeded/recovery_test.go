package seeded

import "testing"

// recoveryBugs keep a cluster or its backups from recovering by themselves.
var recoveryBugs = []testedBug{
	{bug{"page of history ended by an answer that doesn't count", "hashring/protocol/asof/merge.go",
		" && mayCount(node) {", " && (true || mayCount(node)) {"},
		"./hashring/protocol/asof -run TestAnAnswerThatDoesNotCountEndsNoPage"},
	{bug{"node failed by a warning of its machine", "hashring/registry/registrar.go",
		"case check.Status != api.HealthWarning:", "default:"},
		"./integration/inprocess -run TestAReplacedDiskJoinsBesideAWarningOfItsMachine"},
	{bug{"no backup deleted in a full volume", "deploy/ringkv/backupcmd/backup.go",
		"blobstore.IsFull(err) && b.keepDays > 0", "blobstore.IsFull(err) && false"},
		"./deploy/ringkv/backupcmd -run TestBackupsResumeInAFullVolume"},
	{bug{"last good backup deleted in a full volume", "deploy/ringkv/internal/backups/retention.go",
		"spared[b] = true\n\t\tinv.spareBeside(", "inv.spareBeside("},
		"./deploy/ringkv/internal/backups -run TestFreeSpaceKeepsWhatMayBeTheLastGoodBackup"},
}

func TestEachBugOfRecoveryIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, recoveryBugs)
}
