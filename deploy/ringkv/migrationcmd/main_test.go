package migrationcmd

import (
	"testing"

	"ringkv/deploy/ringkv/backupcmd"
	"ringkv/deploy/ringkv/changecmd"
	"ringkv/deploy/ringkv/historycmd"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/readcmd"
)

func TestMain(m *testing.M) {
	clitest.Main(m, clitest.Commands(Adopt, Finish, Release, Folders, readcmd.Get, changecmd.Put, historycmd.Erase,
		backupcmd.Export))
}
