package main

import (
	"testing"

	"ringkv/integration/inprocess"
)

func TestRmAndMvFailIfASubfolderInConsulKeepsItsKeys(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "app/old/", "-consul-keys", "*/.lock"}}
	withCluster(t, o, func(t *testing.T, c testCluster) {
		c.expect(0, "", "put", "app/a", "1")
		c.expect(0, "1 of 1 key deleted", "rm", "-r", "-yes", "app/") // Consul has nothing there
		c.expect(0, "", "put", "app/a", "1")
		c.expect(0, "", "put", "app/old/b", "2")
		c.expect(1, "those in Consul stay", "rm", "-rf", "-yes", "app/")
		c.expect(1, "", "get", "app/a")
		c.expect(0, "", "put", "app/a", "1")
		c.expect(1, "those in Consul stay", "mv", "-r", "-yes", "app/", "new/")
		c.expect(0, "2", "get", "app/old/b")
	})
}
