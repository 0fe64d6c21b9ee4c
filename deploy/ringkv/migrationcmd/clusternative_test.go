package migrationcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

func TestAMigrationBeginsInAClusterThatHasKeys(t *testing.T) {
	clitest.WithCluster(t, clitest.OneNode, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		c.Put("/kv/hello/a", "", []byte("old"))
		then := clitest.TimeArgument()
		time.Sleep(time.Second)
		c.Put("/kv/hello/a", "", []byte("new"))
		inConsul := c.ConsulClient(t, inprocess.ConsulAddress).KV()
		if _, err := inConsul.Put(&api.KVPair{Key: "app/db/host", Value: []byte("db1")}, nil); err != nil {
			t.Fatal(err)
		}
		c.Restart(t, "g1", "-from-consul", "*")
		time.Sleep(10 * time.Second)
		if out := c.Expect(0, "", "folders"); !strings.Contains(strings.Join(strings.Fields(out), " "), "hello/ ringkv -") {
			t.Errorf("the folders are\n%s", out)
		}
		c.Expect(0, "db1", "get", "app/db/host")
		c.Expect(0, "old", "get", "-at", then, "hello/a")
		c.Expect(0, "is in ringkv", "adopt", "-yes", "app/")
		c.Expect(0, "1 key deleted in Consul", "finish", "-yes", "-all")
		c.Expect(0, "new", "get", "hello/a")
	})
}
