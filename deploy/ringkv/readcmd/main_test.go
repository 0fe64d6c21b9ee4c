package readcmd

import (
	"testing"

	"ringkv/deploy/ringkv/backupcmd"
	"ringkv/deploy/ringkv/changecmd"
	"ringkv/deploy/ringkv/historycmd"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/migrationcmd"
)

func TestMain(m *testing.M) {
	clitest.Main(m, clitest.Commands(Get, Ls, Grep, Watch, Du, changecmd.Put, changecmd.Rm, historycmd.Diff,
		backupcmd.Backup, backupcmd.Export, backupcmd.Import, migrationcmd.Folders))
}
