package kvtest

import (
	_ "embed"
	"strings"
	"testing"

	"ringkv/integration/harness/consultest"
)

//go:embed rights.txt
var rights string

// RunRights sends the requests of rights.txt to a Consul that has ACLs, and to a ringkv that asks
// it.
func RunRights(t *testing.T, consul *consultest.Agent, ringkv string) {
	runRights(t, rights, consul, ringkv, "")
}

func runRights(t *testing.T, table string, consul *consultest.Agent, ringkv, prefix string) {
	app := consul.Grant(`
		key_prefix "app/" { policy = "write" }
		key_prefix "app/secret" { policy = "deny" }
		key "app/read" { policy = "read" }
		key_prefix "doc/" { policy = "read" }`)
	table = strings.NewReplacer("$app", app.SecretID, "$root", consultest.Root,
		"$unknown", "a0000000-0000-4000-8000-000000000001").Replace(table)
	run(t, table, store{addr: consul.Addr, sessions: consul.Addr, token: consultest.Root, prefix: prefix},
		store{addr: ringkv, sessions: consul.Addr, token: consultest.Root, prefix: prefix})
}
