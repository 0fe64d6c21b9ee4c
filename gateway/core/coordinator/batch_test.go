package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/store"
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

// errKept is the result of writeIf for a key that the batch has read, and left as it is.
var errKept = errors.New("the key hasn't the expected version")

// writeIf stores in one batch each record whose key has the expected version, or no value if that is zero.
func writeIf(ctx context.Context, co *coordinator.Coordinator, expected record.Version, recs ...record.Record) (errs []error) {
	isKept := make([]bool, len(recs))
	b := coordinator.Batch{
		HeadOnly: func(i int) bool { return recs[i].Deleted || expected.IsZero() },
		Decide: func(i int, held record.Record) *record.Record {
			if held.Exists() {
				isKept[i] = held.Known() != expected
			} else {
				isKept[i] = !expected.IsZero()
			}
			if isKept[i] {
				return nil
			}
			return &recs[i]
		},
	}
	for _, rec := range recs {
		b.Keys = append(b.Keys, rec.Key)
	}
	for i, result := range co.ChangeBatch(ctx, b) {
		if result.Err == nil && isKept[i] {
			result.Err = errKept
		}
		errs = append(errs, result.Err)
	}
	return errs
}

func deleteInBatch(t *testing.T, co *coordinator.Coordinator, expected record.Version) error {
	return writeIf(t.Context(), co, expected, record.Record{Key: "k", Deleted: true})[0]
}

// appendInBatch appends "+" to the values of keys, or leaves them as they are if their values are "stays".
func appendInBatch(t *testing.T, co *coordinator.Coordinator, keys ...string) []coordinator.BatchResult {
	return co.ChangeBatch(t.Context(), coordinator.Batch{Keys: keys, Decide: func(_ int, held record.Record) *record.Record {
		if string(held.Value) == "stays" {
			return nil
		}
		return &record.Record{Value: append(slices.Clip(held.Value), '+'), Flags: held.Flags}
	}})
}

// A countingStore counts the records that a node stores.
type countingStore struct {
	store.Store
	records *atomic.Int64
}

func (s countingStore) Apply(b store.Batch) error {
	s.records.Add(int64(len(b.Records)))
	return s.Store.Apply(b)
}

// countRecords restarts the nodes, and returns the number of records that they store from then on.
func (c *cluster) countRecords() *atomic.Int64 {
	records := new(atomic.Int64)
	for _, id := range c.ids {
		c.kill(id)
		c.nodes[id].store = countingStore{c.nodes[id].store, records}
		c.start(id)
	}
	time.Sleep(2 * record.MaxCeilingLead) // fake time
	return records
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

func TestABatchTakesTwoMessagesAndOneLineForEachKeyThatChanges(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		client := c.coordinator(1, 0, coordinator.Options{})
		stays := putEverywhere(t, client, valued("unchanged", "stays"))
		putEverywhere(t, client, valued("old", "1"))
		putEverywhere(t, client, record.Record{Key: "deleted", Deleted: true})
		records := c.countRecords()
		var sent, values atomic.Int64
		co := c.intercepted(2, coordinator.Options{}, func(m message) {
			sent.Add(1)
			c.deliverVia(m, func(reply wire.Reply) {
				for _, part := range reply.Response.Parts {
					values.Add(int64(len(part.Record.Value)))
				}
			})
		})
		results := appendInBatch(t, co, "unchanged", "old", "deleted", "new")
		if sent.Load() != 2*3 || records.Load() != 3*3 || values.Load() != int64(len("stays1")) {
			t.Errorf("the batch has taken %d messages, %d lines and %d bytes of old values", sent.Load(), records.Load(), values.Load())
		}
		for i, want := range []record.Record{valued("unchanged", "stays"), valued("old", "1+"), valued("deleted", "+"), valued("new", "+")} {
			got, err := client.Get(t.Context(), want.Key, coordinator.ReadOptions{})
			if err != nil || !got.SameValue(want) || results[i] != (coordinator.BatchResult{Version: got.Known()}) {
				t.Errorf("%s has the result %v, and holds %+v, %v", want.Key, results[i], got, err)
			}
		}
		if results[0].Version != stays {
			t.Errorf("the unchanged key has the version %v, want %v", results[0].Version, stays)
		}
	})
}

func TestABatchOfAnySizeFitsIntoItsMessages(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		var recs []record.Record
		for i := range wire.MaxParts + 50 {
			recs = append(recs, valued(fmt.Sprint(i), strings.Repeat("v", coordinator.MaxBatchedValue*(i/wire.MaxParts))))
		}
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			size := 0
			for _, part := range m.Parts {
				size += len(part.Key) + len(part.Record.Value)
			}
			if len(m.Parts) == 0 || len(m.Parts) > wire.MaxParts || size > wire.MaxPartBytes {
				t.Errorf("a message has %d parts with %d bytes", len(m.Parts), size)
			}
			c.deliver(m)
		})
		if err := errors.Join(writeIf(t.Context(), co, record.Version{}, recs...)...); err != nil {
			t.Error(err)
		}
	})
}

// Node c may hold a write that the batch hasn't seen. Only a promise on disk keeps reads from counting its copies.
func TestABatchPromisesOnDiskUnlessAllReplicasRespond(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		client := c.coordinator(1, 0, coordinator.Options{})
		putEverywhere(t, client, valued("unchanged", "stays"))
		c.set("c", func(n *testNode) { n.down, n.silent = true, true })
		co := c.intercepted(2, coordinator.Options{}, func(m message) {
			if m.Op == wire.OpAcceptBatch && m.node != "c" {
				if held, _, _ := c.nodes[m.node].store.Get("k"); held.Ballot != m.Parts[0].Record.Version {
					t.Errorf("%s is sent the accept while it has stored %+v", m.node, held)
				}
			}
			c.deliver(m)
		})
		if results := appendInBatch(t, co, "unchanged", "k"); results[0].Err != nil || results[1].Err != nil {
			t.Errorf("the batch returns %v", results)
		}
		if held, _, _ := c.nodes["a"].store.Get("unchanged"); !held.Ballot.IsZero() {
			t.Errorf("the unchanged key was stored again: %+v", held)
		}
		wantValue(t, client, "k", "+")
	})
}

func TestABatchStoresNothingOverARecordThatOnlyItsSecondPrepareFinds(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			switch {
			case m.Op != wire.OpPrepareBatch:
				t.Fatalf("%s is sent %v", m.node, m.Op)
			case !m.Parts[0].Volatile:
				m.grant(record.Record{Version: versionIn(-time.Second, 7)})
			case m.node != "c":
				m.grant(record.Record{})
			}
		})
		if err := createOne(t, co); err != coordinator.ErrNotBatched {
			t.Errorf("the batch returns %v", err)
		}
	})
}

// Only node a has the newest write, which may yet fail.
func TestABatchReportsNoRecordThatAQuorumLacks(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			if m.node == "a" {
				m.grant(record.Record{Version: versionIn(-time.Second, 7)})
			} else {
				m.grant(record.Record{})
			}
		})
		if err := createOne(t, co); err != coordinator.ErrNotBatched {
			t.Errorf("the batch returns %v", err)
		}
	})
}

func TestWhichRecordsABatchReplaces(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		v := versionIn(-time.Second, 7)
		for name, tt := range map[string]struct {
			held      record.Record
			isBatched bool
		}{
			"plain":    {record.Record{Version: v}, true},
			"released": {record.Record{Version: v, Lock: &record.Lock{Index: 1}}, true},
			"collided": {held: record.Record{Version: v}.MarkCollided()},
			"locked":   {held: record.Record{Version: v, Lock: &record.Lock{Session: "s"}}},
			"delayed":  {held: record.Record{Version: v, Deleted: true, Lock: &record.Lock{Until: 1 << 60}}},
			"pending":  {held: record.Record{Version: v}.WithPending(versionIn(0, 7))},
			"too long": {held: record.Record{Version: v, Value: make([]byte, coordinator.MaxBatchedValue)}},
		} {
			co := c.intercepted(1, coordinator.Options{}, func(m message) { m.grant(tt.held) })
			if err := appendInBatch(t, co, "k")[0].Err; (err == nil) != tt.isBatched {
				t.Errorf("%s: the batch returns %v", name, err)
			}
		}
	})
}

func TestABatchReplacesNoValueThatItHasNotRead(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		held := record.Record{Version: versionIn(-time.Second, 7)}
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			part := m.Parts[0]
			switch {
			case m.Op != wire.OpPrepareBatch:
				t.Fatalf("%s is sent %v", m.node, m.Op)
			case !part.HeadOnly && placement.NodeID(part.ReplicaSet.Nodes[part.ValueFrom]) == m.node:
				m.grant(record.Record{}) // it has missed the write
			default:
				m.grant(held)
			}
		})
		for _, isHeadOnly := range []bool{false, true} {
			results := co.ChangeBatch(t.Context(), coordinator.Batch{Keys: []string{"k"},
				HeadOnly: func(int) bool { return isHeadOnly },
				Decide:   func(int, record.Record) *record.Record { return new(record.Record) }})
			if results[0].Err != coordinator.ErrNotBatched {
				t.Errorf("HeadOnly: %t, the batch returns %v", isHeadOnly, results[0].Err)
			}
		}
	})
}

func TestMayAcceptStopsABatch(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		var prepared, latest record.Version
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			if m.Op != wire.OpPrepareBatch {
				t.Fatalf("%s is sent %v", m.node, m.Op)
			}
			prepared = m.Parts[1].Ballot
			m.grant(record.Record{})
		})
		results := co.ChangeBatch(t.Context(), coordinator.Batch{Keys: []string{"a", "b"},
			Decide:    func(int, record.Record) *record.Record { return new(record.Record) },
			MayAccept: func(v record.Version) bool { latest = v; return false }})
		if !slices.Equal(results, coordinator.NotBatched(2)) || latest != prepared {
			t.Errorf("the batch returns %v, and has named the ballot %v, want %v", results, latest, prepared)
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
		if err := deleteInBatch(t, co, first); err != errKept {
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

func TestABatchDeletesInAStoppedFolder(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		held := record.Record{Version: record.Version{HLC: 1}}
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			m.respondToParts(wire.Response{Status: wire.OK, Record: held, Stop: &wire.Stop{All: true}})
		})
		for range 2 { // the second batch knows of the stop
			if err := deleteInBatch(t, co, held.Version); err != nil {
				t.Errorf("the batch returns %v", err)
			}
		}
	})
}

func TestABatchCreatesNoKeyInAStoppedFolder(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		for _, tt := range []struct {
			stop           wire.Stop
			isBulk, allows bool
		}{
			{stop: wire.Stop{Folder: "f/"}},
			{stop: wire.Stop{Folder: "f/", Spared: true}, allows: true},
			{stop: wire.Stop{Folder: "f/"}, isBulk: true, allows: true},
			{stop: wire.Stop{All: true}, isBulk: true},
		} {
			ctx, isLate := t.Context(), false
			if tt.isBulk {
				ctx = coordinator.WithBulk(ctx)
			}
			co := c.intercepted(1, coordinator.Options{}, func(m message) {
				if m.node != "c" {
					m.grant(record.Record{})
				} else if !isLate {
					m.respondToParts(wire.Response{Status: wire.OK, Stop: &tt.stop})
				}
			})
			if err := writeIf(ctx, co, record.Version{}, valued("f/k", "v"))[0]; (err == nil) != tt.allows {
				t.Errorf("%+v: the batch returns %v", tt, err)
			}
			isLate = true
			if err := writeIf(ctx, co, record.Version{}, valued("f/k", "v"))[0]; err == nil && !tt.allows {
				t.Errorf("%+v: the key is created while the replica with the stop is late", tt)
			}
		}
	})
}
