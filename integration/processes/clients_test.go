//go:build integration && linux

package processes

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/kvtest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// Programs that know Consul's KV get a gateway's address, and find no difference.
func TestClientsOfConsul(t *testing.T) {
	t.Parallel()
	env := []string{"RINGKV_MAX_VALUE=1MiB"} // as kvtest expects
	c := NewCluster(t, Options{NodeEnv: env, GatewayEnv: env})
	gateway := c.Address(t, "g1")
	other := consultest.StartDurable(t) // the cluster's own Consul has more keys than a test writes
	t.Run("consul kv", func(t *testing.T) { compareCommands(t, other.Addr, gateway) })
	t.Run("any request", func(t *testing.T) { kvtest.Run(t, other.Addr, gateway) })
	t.Run("any request to a node", func(t *testing.T) {
		kvtest.Run(t, other.Addr, c.Address(t, "n1"))
	})
	t.Run("transactions", func(t *testing.T) {
		kvtest.RunTable(t, kvtest.RandomTransactions(100), other.Addr, gateway)
	})
	t.Run("locks", func(t *testing.T) { kvtest.RunLocks(t, other.Addr, gateway, gateway) })
	t.Run("locks at a node", func(t *testing.T) {
		kvtest.RunLocks(t, other.Addr, c.Address(t, "n1"), c.Consul.Addr)
	})
	t.Run("consul watch", func(t *testing.T) { watchPrefix(t, c) })
	c.expectNoKeysInConsul(t)
	t.Run("consul kv in the past", func(t *testing.T) { c.exportThePast(t) })
}

// The unchanged tests that Consul's makers wrote for keys, locks and semaphores pass. They use ports that aren't
// reserved.
func TestConsulsOwnTests(t *testing.T) {
	tier.CI(t)
	c, path := NewCluster(t, Options{}), program("consul-api.test")
	c.waitClocksCompared(t) // some of the tests give the nodes a second to free a lock
	const keys = "Client(PutGetDelete|List_DeleteRecurse|DeleteCAS|CAS|WatchGet|WatchList|" +
		"Keys_DeleteRecurse|AcquireRelease)|KVClientTxn"
	runTheirTests(t, c, path, 9, "-test.run=^TestAPI_("+keys+")$")
	runTheirTests(t, c, path, 16, "-test.run=^TestAPI_(Lock|Semaphore)", "-test.skip=OneShot")
	if tier.Timing() { // these two allow a request 250 ms
		runTheirTests(t, c, path, 2, "-test.run=^TestAPI_(Lock|Semaphore)OneShot$")
	}
	c.expectNoKeysInConsul(t)
}

// waitClocksCompared waits until each node has compared its clock with the others', which may be a second after
// the cluster is whole. Until then, it frees no lock and holds back the requests of its own clients.
func (c *Cluster) waitClocksCompared(t *testing.T) {
	t.Helper()
	for _, id := range c.Nodes() {
		load.Eventually(t, patience, id+" serves its own clients", func() error {
			if r := c.client.Get(t.Context(), c.Address(t, id), "absent"); r.Status != http.StatusNotFound {
				return errors.New(r.String())
			}
			return nil
		})
	}
}

// runTheirTests runs another project's test program against g1, and expects that many tests to pass.
// A test that starts a Consul gets ../clients/consul.
func runTheirTests(t *testing.T, c *Cluster, path string, want int, args ...string) {
	t.Helper()
	dir := t.TempDir()
	if err := os.Symlink(program("consul-stand-in"), filepath.Join(dir, "consul")); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), path,
		append(args, "-test.v", "-test.timeout=4m", fmt.Sprint("-test.parallel=", want))...)
	cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "CONSUL="+consulProgram(t),
		"GATEWAY="+c.Address(t, "g1"), "TMPDIR="+dir)
	out, err := cmd.CombinedOutput()
	if passed := bytes.Count(out, []byte("\n--- PASS")); err != nil || passed != want {
		t.Errorf("%d tests pass (%v), want %d:\n%s", passed, err, want, chatter.ReplaceAll(out, nil))
	}
}

// chatter is what such a program prints about each test and each Consul that it starts.
var chatter = regexp.MustCompile(`(?m)^(=== |.*freeport: |.*CONFIG JSON: |.*test cmd args: ).*\n`)

func consulProgram(t *testing.T) string {
	t.Helper()
	path, err := subprocess.FindConsul()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// compareCommands runs commands against a Consul and against ringkv. Both must print the same.
func compareCommands(t *testing.T, consul, ringkv string) {
	printed := map[string]string{} // by the last command
	indexes := map[string]string{} // of the key that was shown last
	path := consulProgram(t)
	run := func(addr, command string) string {
		args := strings.Fields(strings.ReplaceAll(command, "INDEX", indexes[addr]))
		cmd := exec.CommandContext(t.Context(), path, args...)
		cmd.Env = append(os.Environ(), "CONSUL_HTTP_ADDR="+addr)
		cmd.Stdin = strings.NewReader(printed[addr])
		out, err := cmd.CombinedOutput()
		printed[addr] = string(out)
		if m := modifyIndex.FindSubmatch(out); m != nil {
			indexes[addr] = string(m[1])
		}
		return fmt.Sprintf("%s(%v)", anyIndex.ReplaceAll(out, []byte("$1")), err)
	}
	for command := range strings.Lines(commands) {
		want, got := run(consul, command), run(ringkv, command)
		if got != want {
			t.Errorf("consul %sprints %s\nwith Consul: %s", command, got, want)
		}
		if strings.Contains(want, "Usage") {
			t.Fatalf("consul %s: %s", command, want)
		}
	}
}

var (
	modifyIndex = regexp.MustCompile(`ModifyIndex +(\d+)`)
	anyIndex    = regexp.MustCompile(`((?:Create|Modify)Index) +\d+`)
)

const commands = `kv put app/greeting hello
kv put -flags=42 app/other world
kv put app/sub/empty
kv get app/greeting
kv get nothing
kv get -keys -separator= app
kv get -detailed app/greeting
kv put -cas -modify-index=INDEX app/greeting hello-again
kv put -cas -modify-index=INDEX app/greeting too-late
kv delete -cas -modify-index=INDEX app/greeting
kv delete app/other
kv export app/
kv import -prefix=copy -
kv get -recurse
kv delete -recurse copy
kv get -keys
`

// watchPrefix has `consul watch` print the keys with a prefix after each change.
func watchPrefix(t *testing.T, c *Cluster) {
	watch, err := subprocess.Start(subprocess.Command{
		Name: "consul watch", Path: consulProgram(t), Log: filepath.Join(t.TempDir(), "log"),
		Args: []string{"watch", "-type=keyprefix", "-prefix=watched/", "cat"},
		Env:  []string{"CONSUL_HTTP_ADDR=" + c.Address(t, "g1")},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = watch.Kill() })
	for i := range 5 {
		key := fmt.Sprintf("watched/%d", i)
		if r := c.client.Put(t.Context(), c.Address(t, "g1"), key, "value"); r.Status != 200 {
			t.Fatal(r)
		}
		load.Eventually(t, patience, "it prints "+key, func() error {
			lines := strings.Split(strings.TrimSpace(watch.Tail(64<<10)), "\n")
			var keys []struct{ Key string }
			err := json.Unmarshal([]byte(lines[len(lines)-1]), &keys)
			if err == nil && (len(keys) != i+1 || keys[i].Key != key) {
				err = fmt.Errorf("it prints %v", keys)
			}
			return err
		})
	}
}
