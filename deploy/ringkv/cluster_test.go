package main

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/settings"
	"ringkv/hashring/machine"
	"ringkv/integration/inprocess"
)

// A testCluster is real nodes and gateways in fake time, with the command as their client.
type testCluster struct {
	*inprocess.Cluster
	t     *testing.T
	hints func() string
}

// withCluster calls body within inprocess.Test. RINGKV_GATEWAY names g1, or n1 if there is no gateway.
func withCluster(t *testing.T, o inprocess.Options, body func(t *testing.T, c testCluster)) {
	t.Helper()
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
		t.Setenv("RINGKV_GATEWAY", c.Address(t, append(c.Gateways(), "n1")[0]))
		body(t, testCluster{c, t, hints(t)})
	})
}

// ringkv runs the command. errs has its hints and its error, as on a terminal.
func (c testCluster) ringkv(args ...string) (status int, out, errs string) {
	var o, e strings.Builder
	status = settings.Main("ringkv", "test", args, &o, &e,
		func(args []string, out io.Writer) (func(context.Context) error, error) {
			run, err := start(args, out)
			return func(ctx context.Context) error { return run(machine.With(ctx, c.Machine())) }, err
		})
	return status, o.String(), c.hints() + e.String()
}

// expect runs the command, and fails the test unless it ends with status and has printed text. It returns stdout.
func (c testCluster) expect(status int, text string, args ...string) string {
	c.t.Helper()
	got, out, errs := c.ringkv(args...)
	if got != status || !strings.Contains(out+errs, text) {
		c.t.Fatalf("ringkv %s: status %d, want %d and %q:\n%s%s", strings.Join(args, " "), got, status, text, out, errs)
	}
	return out
}

// With the default flags, a dead node is evicted after a minute, and misses no delete when it returns.
func TestStatusFollowsAnEviction(t *testing.T) {
	withCluster(t, inprocess.Options{Nodes: 4}, func(t *testing.T, c testCluster) {
		for _, key := range strings.Fields("a b c d e f g h") {
			c.expect(0, "", "put", "app/"+key, "v")
		}
		c.expect(0, "three copies", "status")
		c.Kill(t, "n4")
		c.WaitRing(t, "n1", "n2", "n3")
		time.Sleep(5 * time.Second)
		c.expect(1, "n4", "status")
		c.expect(0, "8 of 8", "rm", "-r", "-yes", "app/")
		time.Sleep(2 * time.Minute)
		c.expect(0, "evicted", "status")
		c.Start(t, "n4")
		c.WaitWhole(t)
		time.Sleep(5 * time.Second)
		c.expect(0, "three copies", "status")
		if out := c.expect(0, "", "export", "-gateway", c.Address(t, "n4")); strings.Contains(out, "app/") {
			t.Errorf("deleted keys are back:\n%s", out)
		}
	})
}
