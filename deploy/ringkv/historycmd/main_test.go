package historycmd

import (
	"testing"

	"ringkv/deploy/ringkv/backupcmd"
	"ringkv/deploy/ringkv/changecmd"
	"ringkv/deploy/ringkv/clustercmd"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/migrationcmd"
	"ringkv/deploy/ringkv/readcmd"
)

func TestMain(m *testing.M) {
	clitest.Main(m, clitest.Commands(Log, Diff, Undo, Erase, readcmd.Get, readcmd.Du, changecmd.Put, changecmd.Edit,
		changecmd.Cp, changecmd.Mv, changecmd.Rm, changecmd.Apply, clustercmd.Status, clustercmd.Top, backupcmd.Backup,
		backupcmd.Restore, backupcmd.Export, backupcmd.Import, migrationcmd.Adopt, migrationcmd.Finish,
		migrationcmd.Release))
}
