package backupcmd

import (
	"testing"

	"ringkv/deploy/ringkv/changecmd"
	"ringkv/deploy/ringkv/clustercmd"
	"ringkv/deploy/ringkv/historycmd"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/migrationcmd"
	"ringkv/deploy/ringkv/readcmd"
)

func TestMain(m *testing.M) {
	clitest.Main(m, clitest.Commands(Backup, Restore, Export, Import, readcmd.Get, readcmd.Ls, changecmd.Put, changecmd.Rm,
		historycmd.Log, historycmd.Diff, historycmd.Undo, historycmd.Erase, clustercmd.Status, migrationcmd.Adopt,
		migrationcmd.Release, migrationcmd.Folders))
}
