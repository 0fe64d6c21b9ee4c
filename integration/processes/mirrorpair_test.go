//go:build integration && linux

package processes

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/relay"
)

// This file has what the tests and the benchmark of ringkv mirror share.

const regionRoundTrip = 80 * time.Millisecond

// A farLink leads to a server in another region.
type farLink struct {
	addr, server string
	bytes        atomic.Int64 // counts both directions
	cut          func()       // closes all connections, and refuses new ones until connect
}

func newFarLink(t testing.TB, server string) *farLink {
	t.Helper()
	l := &farLink{addr: freeAddress(t), server: server}
	l.connect(t)
	t.Cleanup(func() { l.cut() })
	return l
}

func (l *farLink) connect(t testing.TB) {
	t.Helper()
	listener, err := net.Listen("tcp", l.addr)
	if err != nil {
		t.Fatal(err)
	}
	l.cut = relay.Serve(listener, l.server, func(net.Conn) (relay.Link, bool) {
		return relay.Link{RoundTrip: regionRoundTrip, Bytes: &l.bytes}, true
	})
}

func freeAddress(t testing.TB) string {
	t.Helper()
	ports, err := subprocess.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	return subprocess.Loopback(ports[0])
}

// A mirrorPair is two clusters, each with its own Consul. Mirrors run beside the target, and reach the source's g1 over
// the link.
type mirrorPair struct {
	source, target *Cluster
	link           *farLink
}

// oneNode is for tests in which the number of nodes doesn't matter.
var oneNode = Options{Nodes: 1, Replicas: 1}

func newMirrorPair(t testing.TB, source *Cluster, target Options) mirrorPair {
	t.Helper()
	return mirrorPair{source, NewCluster(t, target), newFarLink(t, source.remoteGateway(t))}
}

// remoteGateway returns the address of g1 at which clients need a token, if the cluster has ACLs.
func (c *Cluster) remoteGateway(t testing.TB) string {
	t.Helper()
	if c.options.Away {
		return c.Away(t, "g1")
	}
	return c.Address(t, "g1")
}

// mirror returns the command that mirrors app/ through a gateway of the target.
func (p mirrorPair) mirror(t testing.TB, gateway string, flags ...string) subprocess.Command {
	t.Helper()
	return subprocess.Command{Name: "the mirror at " + gateway, Path: program("ringkv"),
		Args: append([]string{"mirror", "-from", p.link.addr, "-gateway", p.target.Address(t, gateway), "app/"}, flags...)}
}

// startForTest runs a command with a new log, until the test ends.
func startForTest(t testing.TB, command subprocess.Command) *subprocess.Process {
	t.Helper()
	command.Log = filepath.Join(t.TempDir(), "log")
	p, err := subprocess.Start(command)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		killAndWait(t, p)
		if t.Failed() {
			t.Logf("the end of the log of %s:\n%s", p.Name, p.Tail(2<<10))
		}
	})
	return p
}

func killAndWait(t testing.TB, p *subprocess.Process) {
	t.Helper()
	if err := p.Kill(); err != nil {
		t.Error(err)
	}
	awaitExit(t, p)
}

// expectStop waits until a mirror has exited with 1, and wants a reason in its last line.
func expectStop(t testing.TB, mirror *subprocess.Process, reason string) {
	t.Helper()
	if status := awaitExit(t, mirror); status != 1 || !strings.Contains(lastLogLine(mirror), reason) {
		t.Errorf("%s exits with %d and says %q, want 1 and %q", mirror.Name, status, lastLogLine(mirror), reason)
	}
}

func lastLogLine(p *subprocess.Process) string {
	log := strings.TrimSpace(p.Tail(2 << 10))
	return log[strings.LastIndex(log, "\n")+1:]
}

// checkpoint returns the target's only checkpoint, which is zero before the first step.
func (p mirrorPair) checkpoint(t testing.TB) (checkpoint.Checkpoint, error) {
	t.Helper()
	var list checkpoint.List
	if err := p.target.client.Ask(t, p.target.Address(t, "g1"), "/mirrors", &list); err != nil || len(list.Mirrors) == 0 {
		return checkpoint.Checkpoint{}, err
	}
	return list.Mirrors[0], nil
}

// awaitCheckpoint waits until the copy claims to have all writes from before the call.
func (p mirrorPair) awaitCheckpoint(t testing.TB) {
	t.Helper()
	p.awaitCheckpointAfter(t, time.Now())
}

// awaitCheckpointAfter waits until the copy claims to have all writes from before a time.
func (p mirrorPair) awaitCheckpointAfter(t testing.TB, at time.Time) {
	t.Helper()
	load.Eventually(t, patience, "the checkpoint passes "+at.Format(time.StampMilli), func() error {
		c, err := p.checkpoint(t)
		if err == nil && !c.Time.After(at) {
			err = fmt.Errorf("it is %+v", c)
		}
		return err
	})
}

// hundredBytes returns the value of the key with a number.
func hundredBytes(i int) string { return fmt.Sprintf("host = db%091d", i) }

// fillApp stores so many keys of 100 bytes in app/.
func (c *Cluster) fillApp(t testing.TB, keys int) {
	t.Helper()
	var lines strings.Builder
	for i := range keys {
		fmt.Fprintf(&lines, `{"key":"app/%d","value":"%s"}`+"\n", i, hundredBytes(i))
	}
	cmd := exec.CommandContext(t.Context(), program("ringkv"), "import", "-gateway", c.Address(t, "g1"))
	cmd.Stdin = strings.NewReader(lines.String())
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("ringkv import: %v: %s", err, out)
	}
}

// readApp returns the keys of app/ as one batch of /watch/, which has all of a transaction or nothing.
func readApp(t testing.TB, client *load.Client, gateway string) (load.KeySet, error) {
	r := client.Do(t.Context(), "GET", gateway, "/watch/app/?once", nil)
	keys := load.KeySet{}
	for text := range strings.Lines(r.Text) {
		var line struct{ Key, Value, Cursor string }
		switch err := json.Unmarshal([]byte(text), &line); {
		case err != nil:
			return nil, err
		case line.Cursor != "":
			return keys, nil
		case line.Key != "":
			keys[line.Key] = line.Value
		}
	}
	return nil, errors.Join(fmt.Errorf("the status is %d, and the batch has no end: %.200s", r.Status, r.Text), r.Err)
}

// appKeys is readApp at g1, which it repeats until it succeeds.
func (c *Cluster) appKeys(t testing.TB) (keys load.KeySet) {
	t.Helper()
	load.Eventually(t, patience, "g1 lists app/", func() (err error) {
		keys, err = readApp(t, c.client, c.Address(t, "g1"))
		return err
	})
	return keys
}
