package changecmd

import (
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

func TestRmAndMvFailIfASubfolderInConsulKeepsItsKeys(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "app/old/"}}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		c.Expect(0, "", "put", "app/a", "1")
		c.Expect(0, "1 of 1 key deleted", "rm", "-r", "-yes", "app/") // Consul has nothing there
		c.Expect(0, "", "put", "app/a", "1")
		c.Expect(0, "", "put", "app/old/b", "2")
		c.Expect(1, "those in Consul stay", "rm", "-rf", "-yes", "app/")
		c.Expect(1, "", "get", "app/a")
		c.Expect(0, "", "put", "app/a", "1")
		c.Expect(1, "those in Consul stay", "mv", "-r", "-yes", "app/", "new/")
		c.Expect(0, "2", "get", "app/old/b")
	})
}

func TestApplyAndCpFailIfTheyMissKeysInConsul(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "app/old/"}}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		dir := directoryOf(t, "a=1")
		c.Expect(0, "", "apply", "-yes", "-delete", dir, "app/") // Consul has nothing there
		c.Expect(0, "", "cp", "-r", "-yes", "app/", "copy/")
		c.Expect(0, "", "put", "app/old/.lock", "1")
		c.Expect(0, "up to date", "apply", "-yes", "-delete", dir, "app/") // such a name needs no file
		c.Expect(0, "", "put", "app/old/b", "2")
		c.Expect(0, "up to date", "apply", "-yes", dir, "app/")
		c.Expect(1, "such as app/old/b", "apply", "-yes", "-delete", dir, "app/")
		c.Expect(1, "such as app/old/b", "apply", "-yes", "-delete", directoryOf(t, "a=2"), "app/")
		c.Expect(0, "2", "get", "app/a")
		c.Expect(1, "leaves out the keys that Consul has", "cp", "-r", "-yes", "app/", "second/")
	})
}
