//go:build integration && linux

package processes

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

const (
	heartbeatKey  = "jobs/heartbeat"
	heartbeatSize = 200_000 // bytes
	tightHistory  = 8 << 20 // bytes
)

// A heartbeat has rewritten heartbeatKey. Its versions are the oldest first.
type heartbeat struct {
	*Cluster
	versions []string
}

func heartbeatValue(i int) string { return strings.Repeat(fmt.Sprintf("%09d\n", i), heartbeatSize/10) }

func (h *heartbeat) write(t *testing.T, bytes int) {
	for range bytes / heartbeatSize {
		stored := h.awaitOK(t, "PUT", "g1", "/kv/"+heartbeatKey, heartbeatValue(len(h.versions)))
		h.versions = append(h.versions, stored.Version)
	}
}

// expectNoWrongAnswer reads some old values through a gateway. The first must be dropped, and each other one
// either is too, or is right.
func (h *heartbeat) expectNoWrongAnswer(t *testing.T, gateway string) {
	t.Helper()
	for i := 0; i < len(h.versions); i += 10 {
		r := h.client.Do(t.Context(), "GET", h.Address(t, gateway), "/at/"+h.versions[i]+"/kv/"+heartbeatKey, nil)
		isRight := r.Status == http.StatusOK && r.Value == heartbeatValue(i)
		isRefused := r.Status >= 400 && strings.Contains(r.Text, "was dropped from history")
		if !isRefused && (i == 0 || !isRight) {
			t.Fatalf("at %s, value %d was %.200s", gateway, i, r)
		}
	}
	log := h.awaitOK(t, "GET", gateway, "/log/"+heartbeatKey+"?values=1000&since="+h.versions[0], "")
	if strings.Count(log.Text, "\n") != len(h.versions) || strings.Contains(log.Text, `"value":""`) {
		t.Errorf("at %s, the log is %.300s", gateway, log.Text)
	}
}

// TestABusyKeyAndTheWayBack lets one key write ten times -history-size. Then programs of the last release take over.
func TestABusyKeyAndTheWayBack(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	old, today := buildReleased(t), program("")
	command(t, "cp", filepath.Join(old, "kvnode"), filepath.Join(old, "kvnode-faults"))
	c := NewCluster(t, Options{Gateways: 2, NodeProgram: "kvnode-faults", KeepsWayBack: true,
		NodeArgs: []string{"-history-size", fmt.Sprint(tightHistory)},
		NodeEnv:  []string{fmt.Sprint("RINGKV_FAULT_SEGMENT_BYTES=", tightHistory/8)}})
	c.lasting = c.holdLocks(t)
	c.replace(t, "g2", old)
	c.WaitWhole(t)
	load.Eventually(t, patience, "history has begun", func() error {
		version := c.awaitOK(t, "PUT", "g1", "/kv/first", "").Version
		if r := c.client.Do(t.Context(), "GET", c.Address(t, "g1"), "/at/"+version+"/kv/first", nil); r.Status != 200 {
			return fmt.Errorf("a read of the past gets %v", r)
		}
		return nil
	})
	otherKeysAreWhole, h := c.historyCheck(t), &heartbeat{Cluster: c}
	otherKeysAreWhole(t)

	bystanders := c.startUpgradeLoad(t, load.Steady, c.Gateways()...)
	bystanders.Fault("a key is rewritten without end")
	h.write(t, 10*tightHistory)
	bystanders.Judge(t, load.Promise{OnlyRaces: true})
	c.awaitStatusText(t, "g1", `the key "jobs/heartbeat" is rewritten so often`)

	restart := func(programs string, ids ...string) func(*testing.T, string) {
		return func(t *testing.T, _ string) {
			for _, id := range ids {
				c.replace(t, id, programs)
				c.WaitWhole(t)
			}
		}
	}
	expect := func(t *testing.T) {
		for _, gateway := range c.Gateways() {
			h.expectNoWrongAnswer(t, gateway)
		}
		if status, err := c.ringkv(t, "g1", "status"); err != nil || strings.Contains(status, "damaged") {
			t.Errorf("the status is:\n%s%v", status, err)
		}
	}
	c.runSteps(t, []upgradeStep{
		{"an old gateway", "", func(*testing.T, string) {}},
		{"and an old node", "", restart(old, "n1")},
		{"all nodes back", "", restart(old, "n2", "n3")},
		{"they rebuild the version indexes", "", func(t *testing.T, _ string) {
			for _, id := range c.Nodes() {
				indexes, _ := filepath.Glob(filepath.Join(c.NodeData(id), "keys-*.bin")) // the pattern is valid
				for _, name := range indexes {
					if err := os.Remove(name); err != nil {
						t.Fatal(err)
					}
				}
			}
		}},
		{"forward again", "", restart(today, "n2", "n3")},
		{"an old node backfills from new ones", "", func(t *testing.T, _ string) {
			c.options.Programs = old
			c.Start(t, "n4")
			c.WaitWhole(t)
			c.awaitInSync(t)
		}},
	}, otherKeysAreWhole, expect)
}
