//go:build integration

package containers

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/tier"
)

// The chart's pods keep their keys through an update and a reinstallation, beside a Consul with ACLs and TLS and
// without client agents. The test takes the steps of Kubernetes' controllers, so it says nothing about those.
func TestPodsOfTheChart(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	n := newNamespace(t)
	n.createNetwork()
	n.secrets["ringkv-consul"] = n.startConsul(consulSetup{servers: 3, httpsPort: 8501, acls: true}).secret()
	nodes, gateways, backup := readPods(t, "secured.yaml")
	all := slices.Concat(gateways, nodes)

	t.Log("install")
	n.create(all...)
	n.awaitReady(all...)
	if r := n.client.Put(t.Context(), n.Address(t, gateways[0].name), "anonymous", "x"); r.Status != 403 {
		t.Errorf("PUT without a token = %v, want 403", r)
	}

	t.Log("update")
	for i, p := range slices.Backward(all) {
		n.terminate(p)
		other := n.Address(t, gateways[(i+1)%len(gateways)].name)
		if r := n.client.Do(t.Context(), "PUT", other, "/kv/"+p.name, &p.name, asRoot); r.Status != 200 {
			t.Fatalf("PUT while %s is replaced = %v, want 200", p.name, r)
		}
		n.create(p)
		n.awaitReady(p)
	}

	t.Log("back up")
	n.wantBackup(backup, len(all))

	t.Log("uninstall")
	n.terminate(all...)

	t.Log("reinstall")
	slices.Reverse(all) // the pods get each other's addresses
	n.create(all...)
	n.awaitReady(all...)
	n.awaitStatus(gateways[0], "All keys have three copies", "Last backup", nodes[2].zone)
	for _, p := range all {
		r := n.client.Do(t.Context(), "GET", n.Address(t, gateways[0].name), "/kv/"+p.name, nil, asRoot)
		if r.Value != p.name {
			t.Errorf("GET %s = %v, want the key's name", p.name, r)
		}
	}
}

// The pods get all that a cluster may impose at once: a user ID as on OpenShift, addresses as on EKS with IPv6,
// Consul on port 443, and a certificate for the gateways.
func TestPodsInARestrictedCluster(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	n := newNamespace(t)
	n.createIPv6Network()
	consul := n.startConsul(consulSetup{servers: 1, httpsPort: 443, acls: true})
	n.secrets["ringkv-consul"], n.secrets["ringkv-tls"] = consul.secret(), consul.issueCertificate("ringkv")
	nodes, gateways, backup := readPods(t, "https.yaml")
	all := slices.Concat(gateways, nodes)
	n.create(all...)
	n.awaitReady(all...)
	n.awaitStatus(gateways[0], "All keys have three copies")

	// Docker also routes the link-local addresses between containers, so a ready cluster doesn't prove IPv6.
	for service, pods := range map[string][]pod{"ringkv-staging-node": nodes, "ringkv-staging-gateway": gateways} {
		var got, want []netip.Addr
		entries, _, err := consul.client().Catalog().Service(service, "", nil)
		n.must("list "+service, err)
		for _, entry := range entries {
			got = append(got, netip.MustParseAddr(entry.ServiceAddress))
		}
		for _, p := range pods {
			want = append(want, n.podIP(p.name))
		}
		slices.SortFunc(got, netip.Addr.Compare)
		slices.SortFunc(want, netip.Addr.Compare)
		if !slices.Equal(got, want) {
			t.Errorf("the addresses of %s are %v, want %v", service, got, want)
		}
	}

	gateway, err := api.NewClient(&api.Config{
		Address: "https://" + n.Address(t, gateways[0].name), Token: "root",
		TLSConfig: api.TLSConfig{Address: "ringkv", CAPem: []byte(consul.read(caFile))},
	})
	n.must("set up a client", err)
	for _, key := range []string{"a", "b"} {
		_, err = gateway.KV().Put(&api.KVPair{Key: key}, nil)
		n.must("write a key over HTTPS", err)
	}
	n.ipv6Names["ringkv"] = n.podIP(gateways[1].name)
	n.wantBackup(backup, 2)

	t.Log("restore, as the manual does it: the backup job with other arguments and another token")
	_, err = gateway.KV().Delete("a", nil)
	n.must("delete a key", err)
	backup.Containers[0].Args, n.secrets["ringkv-consul"]["backup-token"] = []string{"restore", "/backups"}, "root"
	n.create(backup)
	n.awaitSuccess(backup)
	pair, _, err := gateway.KV().Get("a", nil)
	if pair == nil {
		t.Errorf("the deleted key is still missing after the restore (%v)", err)
	}
}

// wantBackup runs the backup job, which must save so many keys.
func (n namespace) wantBackup(job pod, keys int) {
	n.t.Helper()
	n.create(job)
	log, want := n.awaitSuccess(job), fmt.Sprint(keys, " keys")
	if !strings.Contains(log, want) {
		n.t.Errorf("the backup job doesn't report %s: %s", want, log)
	}
}
