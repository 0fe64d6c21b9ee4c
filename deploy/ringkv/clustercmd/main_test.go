package clustercmd

import (
	"testing"

	"ringkv/deploy/ringkv/backupcmd"
	"ringkv/deploy/ringkv/changecmd"
	"ringkv/deploy/ringkv/historycmd"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/migrationcmd"
	"ringkv/deploy/ringkv/mirrorcmd"
	"ringkv/deploy/ringkv/readcmd"
)

func TestMain(m *testing.M) {
	clitest.Main(m, clitest.Commands(Status, Top, Where, Readers, readcmd.Get, changecmd.Put, changecmd.Cp, changecmd.Rm,
		historycmd.Undo, backupcmd.Backup, backupcmd.Restore, backupcmd.Export, backupcmd.Import, mirrorcmd.Mirror,
		migrationcmd.Adopt, migrationcmd.Release, migrationcmd.Folders))
}
