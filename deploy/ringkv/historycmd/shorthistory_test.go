package historycmd

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

const (
	heartbeatKey = "jobs/heartbeat"
	tightHistory = 1 << 20 // bytes
)

// withTightHistory has three nodes whose history takes eight segments.
var withTightHistory = inprocess.Options{NodeArgs: []string{"-history-size", fmt.Sprint(tightHistory),
	fmt.Sprint("RINGKV_FAULT_SEGMENT_BYTES=", tightHistory/8)}}

// beat rewrites heartbeatKey ten times a second, with values of that size, until it has written so many bytes.
func beat(c clitest.Cluster, size, total int) {
	c.T.Helper()
	for i := range total / size {
		c.Put("/kv/"+heartbeatKey, "text/plain", bytes.Repeat(fmt.Append(nil, i, " "), size)[:size])
		time.Sleep(100 * time.Millisecond)
	}
}

// fetch returns the status and the body of a GET from a node or a gateway.
func fetch(c clitest.Cluster, name, path string) (int, string) {
	c.T.Helper()
	resp, err := c.HTTP.Get("http://" + c.Address(c.T, name) + path)
	if err != nil {
		c.T.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		c.T.Fatalf("GET %s: %v", path, err)
	}
	return resp.StatusCode, string(body)
}

func TestStatusSaysWhenSizeCutsHistoryShort(t *testing.T) {
	clitest.WithCluster(t, withTightHistory, func(t *testing.T, c clitest.Cluster) {
		expectShort := func(want int) {
			t.Helper()
			_, metrics := fetch(c, "n1", "/metrics")
			_, status := fetch(c, "n1", "/status")
			if !strings.Contains(metrics, fmt.Sprintln("\nringkv_store_history_short", want)) {
				t.Errorf("ringkv_store_history_short isn't %d", want)
			}
			if strings.Contains(metrics+status, heartbeatKey) {
				t.Error("a node's metrics or status name the key")
			}
		}
		expectShort(0)
		beat(c, 4000, 3*tightHistory/2)
		out := c.Expect(0, "the history on n1, n2, n3 reaches back only ", "status")
		for _, want := range []string{" seconds instead of 7 days, since it fills the 1MiB",
			`% of it belongs to the key "jobs/heartbeat"`, "restart the nodes one by one with a larger -history-size",
			"At the present rate, 7 days need -history-size "} {
			if !strings.Contains(out, want) {
				t.Errorf("the status lacks %q:\n%s", want, out)
			}
		}
		expectShort(1)
		for _, id := range c.Nodes() {
			c.Restart(t, id, "-history-size", fmt.Sprint(4*tightHistory))
			c.WaitWhole(t)
		}
		beat(c, 4000, tightHistory/4)
		if out := c.Expect(0, "", "status"); strings.Contains(out, "history") {
			t.Errorf("after its advice was followed, the status says:\n%s", out)
		}
		expectShort(0)
	})
}
