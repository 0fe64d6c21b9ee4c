package coordinator_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// putEverywhere stores rec, and lets the write reach the third replica too.
func putEverywhere(t *testing.T, co *coordinator.Coordinator, rec record.Record) record.Version {
	t.Helper()
	v, err := co.Put(t.Context(), rec)
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second) // fake time
	return v
}

func deleteInBatch(t *testing.T, co *coordinator.Coordinator, expected record.Version) error {
	write := coordinator.BatchWrite{Record: record.Record{Key: "k", Deleted: true}, Expected: expected}
	return co.WriteBatch(t.Context(), []coordinator.BatchWrite{write})[0].Err
}

func (c *cluster) wantDeletedEverywhere(key string) {
	c.t.Helper()
	time.Sleep(time.Second) // fake time
	for id, n := range c.nodes {
		if rec, _, _ := n.store.Get(key); !rec.Deleted {
			c.t.Errorf("%s holds %+v", id, rec)
		}
	}
}

func TestABatchReplacesAndDeletesWithTwoMessagesToEachNode(t *testing.T) {
	with := func(value, contentType string, flags uint64) record.Record {
		return record.Record{Value: []byte(value), Type: contentType, Flags: flags}
	}
	old, expiring := with("old", "a/b", 1), with("old", "a/b", 1)
	expiring.Expires = 1 << 40
	type write = coordinator.BatchWrite
	tests := []struct {
		write
		want      record.Record
		isBatched bool
	}{
		{write{Record: with("new", "", 0)}, with("new", "", 0), true},
		{write{Record: with("new", "c/d", 2), KeepsType: true}, with("new", "a/b", 2), true},
		{write{Record: with("new", "c/d", 2), KeepsFlags: true}, with("new", "c/d", 1), true},
		{write{Record: with("old", "c/d", 1)}, with("old", "c/d", 1), true},
		{write{Record: with("old", "a/b", 2)}, with("old", "a/b", 2), true},
		{write{Record: expiring}, expiring, true},
		{write{Record: record.Record{Deleted: true}, KeepsType: true, KeepsFlags: true}, record.Record{Deleted: true}, true},
		{write{Record: old}, old, false},
		{write{Record: with("old", "", 0), KeepsType: true, KeepsFlags: true}, old, false},
		{write{Record: with("new", "", 0), Expected: record.Version{HLC: 1}}, old, false},
		{write{Record: record.Record{Deleted: true}, Expected: record.Version{HLC: 1 << 62}}, old, false},
	}
	inCluster(t, func(t *testing.T, c *cluster) {
		client := c.coordinator(1, 0, coordinator.Options{})
		var writes []write
		for i, tt := range tests {
			old.Key, tt.Record.Key = fmt.Sprint(i), fmt.Sprint(i)
			if v := putEverywhere(t, client, old); tt.Expected.IsZero() {
				tt.Expected = v
			}
			writes = append(writes, tt.write)
		}
		sent := 0
		co := c.intercepted(2, coordinator.Options{}, func(m message) {
			sent++
			c.deliver(m)
		})
		results := co.WriteBatch(t.Context(), append(writes, write{Record: valued("new", "v"), KeepsType: true}))
		if created := results[len(tests)]; created.Err != nil || sent != 2*len(c.ids) {
			t.Errorf("the new key has the result %v, after %d messages", created, sent)
		}
		for i, tt := range tests {
			got, err := client.Get(t.Context(), fmt.Sprint(i), coordinator.ReadOptions{})
			want := coordinator.BatchResult{Err: coordinator.ErrNotBatched}
			if tt.isBatched {
				want = coordinator.BatchResult{Version: got.Known()}
			}
			if err != nil || results[i] != want || !got.SameValue(tt.want) || got.Deleted != tt.want.Deleted {
				t.Errorf("write %d returns %v, want %v, and the key has %+v, %v", i, results[i], want, got, err)
			}
		}
	})
}

// Node a has missed the last write, and is the first to respond.
func TestABatchBesideAReplicaThatIsBehind(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		client := c.coordinator(1, 0, coordinator.Options{})
		first := putEverywhere(t, client, valued("k", "first"))
		c.set("a", func(n *testNode) { n.down = true })
		last := putEverywhere(t, client, valued("k", "last"))
		c.set("a", func(n *testNode) { n.down = false })
		for _, id := range []string{"b", "c"} {
			c.set(id, func(n *testNode) { n.delay = 10 * time.Millisecond })
		}
		co := c.coordinator(2, 0, coordinator.Options{})
		if err := deleteInBatch(t, co, first); err != coordinator.ErrNotBatched {
			t.Errorf("with the version that only a has, the batch returns %v", err)
		}
		if err := deleteInBatch(t, co, last); err != nil {
			t.Errorf("with the last version, the batch returns %v", err)
		}
		c.wantDeletedEverywhere("k")
	})
}

func TestAWriteBetweenTheRoundsOfABatchIsNotDeleted(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		client := c.coordinator(1, 0, coordinator.Options{})
		v := putEverywhere(t, client, valued("k", "old"))
		var once sync.Once
		co := c.intercepted(2, coordinator.Options{}, func(m message) {
			if m.Op == wire.OpAcceptBatch {
				once.Do(func() { putEverywhere(t, client, valued("k", "client's")) })
			}
			c.deliver(m)
		})
		if err := deleteInBatch(t, co, v); err == nil {
			t.Error("the batch reports a deletion")
		}
		wantValue(t, client, "k", "client's")
	})
}

func TestABatchBuildsOnTheNewestCopyOfAValue(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		original := lineage.Parent{Version: versionIn(-time.Hour, 7)}
		newest := lineage.Parent{Version: versionIn(-time.Second, 7), Derived: true}
		votes := []wire.Vote{{Value: newest, Flags: 2}, {Value: original, Flags: 1}, {Value: original, Flags: 1}}
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			var vote wire.Vote
			if p := m.Proposals[0]; m.Op == wire.OpPrepareBatchIf {
				vote, votes = votes[0], votes[1:]
			} else if p.Parent != newest || p.Record.Flags != 2 {
				t.Errorf("the accept is %+v", p)
			}
			vote.Granted = true
			m.replies <- wire.Reply{Node: m.node, Response: wire.Response{Status: wire.OK, Votes: []wire.Vote{vote}}}
		})
		write := coordinator.BatchWrite{Record: valued("k", "v"), Expected: original.Version, KeepsFlags: true}
		if err := co.WriteBatch(t.Context(), []coordinator.BatchWrite{write})[0].Err; err != nil {
			t.Errorf("the batch returns %v", err)
		}
	})
}

func TestABatchDeletesInAStoppedFolder(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			resp := wire.Response{Status: wire.OK, Votes: []wire.Vote{{Granted: true}}, Stop: &wire.Stop{All: true}}
			m.replies <- wire.Reply{Node: m.node, Response: resp}
		})
		for range 2 { // the second batch knows of the stop
			if err := deleteInBatch(t, co, record.Version{HLC: 1}); err != nil {
				t.Errorf("the batch returns %v", err)
			}
		}
	})
}

func TestABatchCountsNoReplicaThatIsBehind(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			vote := wire.Vote{Granted: m.node == "a", Behind: m.node != "a"}
			m.replies <- wire.Reply{Node: m.node, Response: wire.Response{Status: wire.OK, Votes: []wire.Vote{vote}}}
			if m.Op != wire.OpPrepareBatchIf {
				t.Fatalf("after one promise, %s is sent %v", m.node, m.Op)
			}
		})
		if err := deleteInBatch(t, co, record.Version{HLC: 1}); err != coordinator.ErrNotBatched {
			t.Errorf("the batch returns %v", err)
		}
	})
}
