package mirrorcmd

import (
	"flag"
	"testing"

	"ringkv/deploy/ringkv/backupcmd"
	"ringkv/deploy/ringkv/changecmd"
	"ringkv/deploy/ringkv/clustercmd"
	"ringkv/deploy/ringkv/historycmd"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/migrationcmd"
	"ringkv/integration/harness/tier"
)

func TestMain(m *testing.M) {
	flag.Parse()
	if *mirrorSeeds > 0 {
		tier.Only(TestAMirrorUnderRandomFaults)
	}
	clitest.Main(m, clitest.Commands(Mirror, Promote, changecmd.Put, changecmd.Rm, historycmd.Log, historycmd.Erase,
		clustercmd.Status, backupcmd.Import, migrationcmd.Adopt, historycmd.Undo))
}
