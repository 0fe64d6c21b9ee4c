package main

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestAMigrationBeginsInAClusterThatHasKeys(t *testing.T) {
	tier.CI(t)
	withCluster(t, oneNode, func(t *testing.T, c testCluster) {
		c.outwaitSkew()
		c.put("/kv/hello/a", "", []byte("old"))
		then := timeArgument()
		time.Sleep(time.Second)
		c.put("/kv/hello/a", "", []byte("new"))
		inConsul := c.ConsulClient(t, inprocess.ConsulAddress).KV()
		if _, err := inConsul.Put(&api.KVPair{Key: "app/db/host", Value: []byte("db1")}, nil); err != nil {
			t.Fatal(err)
		}
		c.Restart(t, "g1", "-from-consul", "*")
		time.Sleep(10 * time.Second)
		if out := c.expect(0, "", "folders"); !strings.Contains(strings.Join(strings.Fields(out), " "), "hello/ ringkv -") {
			t.Errorf("the folders are\n%s", out)
		}
		c.expect(0, "db1", "get", "app/db/host")
		c.expect(0, "old", "get", "-at", then, "hello/a")
		c.expect(0, "is in ringkv", "adopt", "-yes", "app/")
		c.expect(0, "1 key deleted in Consul", "finish", "-yes", "-all")
		c.expect(0, "new", "get", "hello/a")
	})
}
