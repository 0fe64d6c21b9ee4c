package coordinator_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// wantCurrent fails if the cursor is lost, so no step needs a Scan.
func TestChangesOutliveARollingRestart(t *testing.T) {
	for name, steps := range map[string]string{
		"three nodes":  "a, b, c",
		"five nodes":   "a, b, c, d, e",
		"zone by zone": "x-1 x-2, y-1 y-2, z-1 z-2",
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 1, 3, strings.Fields(strings.ReplaceAll(steps, ",", ""))...)
				m := newMirror(t, c, 40)
				for i, step := range strings.Split(steps+","+steps, ",") {
					missed := fmt.Sprintf("app/%04d", i)
					mustPut(t, m.co, "app/before", step) // the copy lacks this write when the nodes stop
					if _, _, err := m.co.Delete(t.Context(), fmt.Sprintf("app/%04d", 20+i)); err != nil {
						t.Fatal(err)
					}
					c.messages.Wait()
					for id := range strings.FieldsSeq(step) {
						c.kill(id)
					}
					mustPut(t, m.co, missed, "missed")
					if named := m.wantCurrent(step + " is down"); named > 5 {
						t.Errorf("%s is down: %d keys were named, want only those that have changed", step, named)
					}
					for id := range strings.FieldsSeq(step) {
						c.start(id)
					}
					mustPut(t, m.co, missed, "caught up") // this cluster has no anti-entropy
				}
			})
		})
	}
}

// A write is on its way to a when the nodes are first compared.
func TestAComparisonIsRepeated(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 3)
		c.restart("a")
		write := c.writeOf(record.Record{Key: "app/k", Version: versionIn(0, 9), Value: []byte("v")})
		c.tell(t, "c", write)
		c.kill("b")
		compared := 0
		m.co = c.intercepted(2, coordinator.Options{}, func(msg message) {
			if msg.List.Compare != "" && msg.node == "a" {
				if compared++; compared == 2 {
					c.tell(t, "a", write)
				}
			}
			c.deliver(msg)
		})
		if m.wantCurrent("the write has arrived"); compared != 2 {
			t.Errorf("the nodes were compared %d times, want 2", compared)
		}
	})
}

func (c *cluster) writeOf(rec record.Record) *wire.Request {
	return &wire.Request{Op: wire.OpWrite, Key: rec.Key, AskedFirst: true, Record: rec,
		ReplicaSet: c.view.Load().ReplicaSet(hashring.SlotOf(rec.Key))}
}

// a restarts and b stops, so only the feed of c is left.
func TestARestartedNodeWithOtherRecordsDoesNotRejoin(t *testing.T) {
	for name, tt := range map[string]struct {
		nodes string
		rec   record.Record
	}{
		"c has missed a new key":      {"a b", record.Record{Key: "app/new", Value: []byte("v")}},
		"c has missed a value":        {"a b", record.Record{Key: "app/0001", Value: []byte("v")}},
		"c has missed a deletion":     {"a b", record.Record{Key: "app/0001", Deleted: true}},
		"a has missed a value":        {"b c", record.Record{Key: "app/0001", Value: []byte("v")}},
		"a write may yet succeed":     {"a", record.Record{Key: "app/0001", Value: []byte("v")}},
		"a tombstone may yet succeed": {"a", record.Record{Key: "app/new", Deleted: true}},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				m := newMirror(t, c, 3)
				tt.rec.Version = versionIn(time.Second, 9)
				for id := range strings.FieldsSeq(tt.nodes) {
					c.tell(t, id, c.writeOf(tt.rec))
				}
				c.restart("a")
				c.kill("b")
				m.wantCursorLost(name)
			})
		})
	}
}

// The intent can reach its quorum on a node that the next read doesn't ask, and no sum shows it.
func TestARestartedNodeNamesItsIntents(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 3)
		const key = "app/0001"
		c.tell(t, "a", &wire.Request{Op: wire.OpPrepare, Key: key, Ballot: versionIn(time.Second, 9), Intent: true,
			ReplicaSet: c.view.Load().ReplicaSet(hashring.SlotOf(key))})
		c.restart("a")
		c.kill("b")
		if named := m.wantCurrent("a has an intent"); named != 1 {
			t.Errorf("%d keys were named, want the one with the intent", named)
		}
	})
}

// All replicas of a key restart. They agree with each other and with d and e, but no feed names the key's write.
func TestRestartedNodesNeedAWitnessOfEachSlot(t *testing.T) {
	inClusterOf(t, 5, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 3)
		mustPut(t, m.co, "app/k", "v")
		c.messages.Wait()
		for _, n := range c.view.Load().Replicas(hashring.SlotOf("app/k")) {
			c.restart(n.ID)
		}
		m.wantCursorLost("all replicas of a key have restarted")
	})
}
