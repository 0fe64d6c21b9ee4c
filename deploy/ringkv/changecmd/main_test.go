package changecmd

import (
	"testing"

	"ringkv/deploy/ringkv/backupcmd"
	"ringkv/deploy/ringkv/clustercmd"
	"ringkv/deploy/ringkv/historycmd"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/migrationcmd"
	"ringkv/deploy/ringkv/readcmd"
)

func TestMain(m *testing.M) {
	clitest.Main(m, clitest.Commands(Put, Edit, Cp, Mv, Rm, Apply, Rollouts, readcmd.Get, readcmd.Ls, readcmd.Grep,
		readcmd.Watch, historycmd.Log, historycmd.Diff, historycmd.Undo, clustercmd.Status, clustercmd.Readers,
		backupcmd.Backup, backupcmd.Restore, backupcmd.Export, backupcmd.Import, migrationcmd.Release))
}
