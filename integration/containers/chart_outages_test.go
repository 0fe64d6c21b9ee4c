//go:build integration

package containers

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

// These tests allow no failed request. So they don't run in parallel with others, which could starve the pods of CPU.

// Once Consul serves only HTTPS, the old pods can't learn the addresses and keys of new ones. So the update must halt at
// its first node and gateway, and go on when Consul also serves HTTP again.
func TestAnUpdateAfterConsulTurnsToHTTPS(t *testing.T) {
	tier.Verify(t)
	n := newNamespace(t)
	n.createNetwork()
	consul := n.startConsul(consulSetup{servers: 3, http: true})
	nodes, gateways, _ := readPods(t, "defaults.yaml")
	n.create(slices.Concat(gateways, nodes)...)
	n.awaitReady(slices.Concat(gateways, nodes)...)
	clients := n.startService(gateways...)

	t.Log("Consul turns to HTTPS only, and the update begins")
	consul.restart(consulSetup{servers: 3, httpsPort: 8501})
	n.secrets["ringkv-consul"] = consul.secret()
	newNodes, newGateways, _ := readPods(t, "secured.yaml")
	for i := range newGateways { // a Deployment starts a new pod before it ends an old one
		newGateways[i].name += "-new"
		newGateways[i].setting("RINGKV_TRUST").Value = gateways[i].setting("RINGKV_TRUST").Value // Consul still has no ACLs
	}
	n.create(newGateways[0])
	n.retire(nodes[2])
	n.create(newNodes[2])
	n.await("the new node says why it isn't ready", func() error {
		for _, p := range []pod{newNodes[2], newGateways[0]} {
			if n.probe(p) == nil {
				t.Fatalf("%s is ready, so Kubernetes would end an old pod that the clients need", p.name)
			}
		}
		return n.logHas(newNodes[2], n.podIP(newNodes[2].name).String()+":5000 is unknown to")
	})
	clients.awaitRounds(10)

	t.Log("Consul serves HTTP again, and the update goes on")
	consul.restart(consulSetup{servers: 3, httpsPort: 8501, http: true})
	n.awaitReady(newNodes[2], newGateways[0])
	clients.route(newGateways[0], gateways[1])
	n.retire(gateways[0])
	for _, i := range []int{1, 0} {
		n.retire(nodes[i])
		n.create(newNodes[i])
		n.awaitReady(newNodes[i])
	}
	n.create(newGateways[1])
	n.awaitReady(newGateways[1])
	clients.route(newGateways...)
	n.terminate(gateways[1])
	n.awaitStatus(newGateways[1], "All keys have three copies")
	clients.awaitRounds(10)
}

// Two Kubernetes clusters share one Consul, and the chart is installed in the same namespace of both.
func TestASecondInstallationLeavesTheFirstAlone(t *testing.T) {
	tier.Verify(t)
	first := newNamespace(t)
	first.createNetwork()
	consul := first.startConsul(consulSetup{servers: 1, http: true})
	nodes, gateways, _ := readPods(t, "defaults.yaml")
	all := slices.Concat(gateways, nodes)
	first.create(all...)
	first.awaitReady(all...)
	clients := first.startService(gateways...)

	for _, reachesFirst := range []bool{false, true} {
		t.Log("install a second time; the pods reach the first installation:", reachesFirst)
		second := newNamespace(t)
		if reachesFirst {
			second.network = first.network
		} else {
			second.createNetwork()
			consul.connect(second)
		}
		second.create(all...)
		for _, p := range nodes {
			second.await("the second "+p.name+" names the conflict", func() error {
				return second.logHas(p, "give it its own -service")
			})
		}
		clients.awaitRounds(100) // outlasts several of Consul's checks
		for _, p := range nodes {
			if second.probe(p) == nil {
				t.Errorf("the second %s is ready", p.name)
			}
		}
		status := first.awaitStatus(gateways[0], "All keys have three copies")
		if strings.Contains(status, "kvnode remove") {
			t.Errorf("the status suggests giving up a node:\n%s", status)
		}
		for _, p := range all {
			second.must("stop the second "+p.name, second.containers[p.name].Stop(t.Context(), nil))
		}
		// A pod that stops must not deregister its namesake.
		clients.awaitRounds(10)
		first.awaitStatus(gateways[0], "All keys have three copies")
	}
}

// logHas returns nil if the log of a pod has a phrase.
func (n namespace) logHas(p pod, phrase string) error {
	if log := n.log(p); !strings.Contains(log, phrase) {
		return fmt.Errorf("%q is missing in:\n%s", phrase, log)
	}
	return nil
}
