package main

import (
	"testing"

	"ringkv/integration/inprocess"
)

func TestRmAndMvFailIfASubfolderInConsulKeepsItsKeys(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "app/old/"}}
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

func TestApplyAndCpFailIfTheyMissKeysInConsul(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "app/old/"}}
	withCluster(t, o, func(t *testing.T, c testCluster) {
		dir := directoryOf(t, "a=1")
		c.expect(0, "", "apply", "-yes", "-delete", dir, "app/") // Consul has nothing there
		c.expect(0, "", "cp", "-r", "-yes", "app/", "copy/")
		c.expect(0, "", "put", "app/old/.lock", "1")
		c.expect(0, "up to date", "apply", "-yes", "-delete", dir, "app/") // such a name needs no file
		c.expect(0, "", "put", "app/old/b", "2")
		c.expect(0, "up to date", "apply", "-yes", dir, "app/")
		c.expect(1, "such as app/old/b", "apply", "-yes", "-delete", dir, "app/")
		c.expect(1, "such as app/old/b", "apply", "-yes", "-delete", directoryOf(t, "a=2"), "app/")
		c.expect(0, "2", "get", "app/a")
		c.expect(1, "leaves out the keys that Consul has", "cp", "-r", "-yes", "app/", "second/")
	})
}
