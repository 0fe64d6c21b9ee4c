//go:build integration && linux

package processes

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/protocol/asof"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// Each fault comes as soon as a key of the folder is gone. The nodes have then just begun to write the tombstones.
func TestNoFaultLeavesAPartOfADeletedFolder(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	consul := consultest.StartACL(t)
	c := NewCluster(t, Options{Consul: consul, Gateways: 2, NodeEnv: []string{packagedToken(t, consul, "nodes")},
		GatewayEnv: []string{packagedToken(t, consul, "gateways")}})
	c.useToken(t, consul.Grant(`key_prefix "" { policy = "write" }  key ".ringkv/backup" { policy = "write" }`).SecretID)
	// All folders are too large to be swept along with their commit. The first one's sweep outlasts the start of a backup.
	faults := []struct {
		folder string
		keys   int
		strike func(client net.Conn)
	}{
		{"app/hang-up/", 10_000, func(client net.Conn) { _ = client.Close() }},
		{"app/gateway/", 5000, func(net.Conn) {
			c.Kill(t, "g1")
			c.Start(t, "g1")
		}},
		{"app/nodes/", 5000, func(net.Conn) { c.killAndStartNodes(t) }},
	}
	all := load.KeySet{}
	for _, f := range faults {
		maps.Copy(all, distinctValues(f.folder, f.keys, 32, "v"))
	}
	c.ringkvWithToken(t, "import", importFile(t, all))
	c.waitForPast(t, func(since time.Time) bool { return time.Since(since) > asof.Skew })
	before := c.awaitOK(t, "PUT", "g1", "/kv/marker", "").Version

	left := maps.Clone(all)
	for _, f := range faults {
		c.awaitOK(t, "GET", "g1", "/kv/marker", "") // the gateway serves again
		f.strike(c.beginToDelete(t, f.folder, f.folder+"00000"))
		if saved := c.keysInNewBackup(t, f.folder); saved != 0 && saved != f.keys {
			t.Errorf("a backup has %d of the %d keys of %s", saved, f.keys, f.folder)
		}
		maps.DeleteFunc(left, func(key, _ string) bool { return strings.HasPrefix(key, f.folder) })
		c.expectKeysWithToken(t, "app/", left)
	}
	for _, id := range c.Nodes() {
		load.Eventually(t, patience, id+" has written the tombstones", func() error {
			var status struct{ Keys int }
			if err := c.client.Ask(t, c.Address(t, id), "/status", &status); err != nil || status.Keys > 10 { // the cluster has a few
				return errors.Join(fmt.Errorf("it has %d keys", status.Keys), err)
			}
			return nil
		})
	}
	c.ringkvWithToken(t, "undo", "-yes", "-q", "-to", before, "app/")
	c.expectKeysWithToken(t, "app/", all)
}

// expectKeysWithToken is expectKeys at g2 with the token of useToken.
func (c *Cluster) expectKeysWithToken(t *testing.T, prefix string, want load.KeySet) {
	t.Helper()
	kv := c.consulClient(t, "g2").KV()
	load.Eventually(t, patience, "g2 lists "+prefix, func() error {
		got, _, err := load.ListKeys(kv, prefix, &api.QueryOptions{Token: c.ClientToken()})
		if wrong := want.Differences(got); err == nil && wrong != nil {
			t.Fatalf("g2 lists %s: %v", prefix, wrong)
		}
		return err
	})
}

// beginToDelete sends DELETE ?recurse to g1, and returns its connection once g2 finds one of the keys gone.
func (c *Cluster) beginToDelete(t *testing.T, prefix, key string) net.Conn {
	t.Helper()
	client, err := net.Dial("tcp", c.Address(t, "g1"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	if _, err := fmt.Fprintf(client, "DELETE /v1/kv/%s?recurse HTTP/1.1\r\nHost: %s\r\nX-Consul-Token: %s\r\n\r\n",
		prefix, client.RemoteAddr(), c.ClientToken()); err != nil {
		t.Fatal(err)
	}
	for began := time.Now(); c.client.Get(t.Context(), c.Address(t, "g2"), key).Status != 404; time.Sleep(time.Millisecond) {
		if time.Since(began) > patience {
			t.Fatalf("%s is still there", key)
		}
	}
	return client
}

// ringkvWithToken runs the command-line client at g2 with the token of useToken.
func (c *Cluster) ringkvWithToken(t *testing.T, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program("ringkv"), args...)
	cmd.Env = append(os.Environ(), "RINGKV_GATEWAY="+c.Address(t, "g2"), "CONSUL_HTTP_TOKEN="+c.ClientToken())
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("ringkv %q: %v: %s", args, err, out)
	}
}

// keysInNewBackup makes a backup, and counts its keys with a prefix. It has to have the key marker.
func (c *Cluster) keysInNewBackup(t *testing.T, prefix string) int {
	t.Helper()
	place := t.TempDir()
	c.ringkvWithToken(t, "backup", place)
	packed, err := os.ReadFile(files(t, place, "*.gz")[0])
	if err != nil {
		t.Fatal(err)
	}
	unpacked, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(unpacked)
	if err != nil || !bytes.Contains(text, []byte(`"key":"marker"`)) {
		t.Fatalf("the backup has %.300q, %v", text, err)
	}
	return bytes.Count(text, []byte(`"key":"`+prefix))
}
