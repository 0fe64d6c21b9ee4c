package coordinator_test

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore"
)

// fillable returns a cluster of a, b and c, and a function that has another program fill the disks of b and c, or
// free them again. It returns once the nodes have noticed.
func fillable(t *testing.T) (c *cluster, fill func(full bool)) {
	c, disks := newCluster(t, 1, 3, "a", "b", "c"), map[string]*faulty.Disk{"b": faulty.New(), "c": faulty.New()}
	for id, d := range disks {
		c.kill(id)
		d.Resize(16 << 20)
		st, err := jsonstore.Open(d, jsonstore.Options{Manual: true})
		if err != nil {
			t.Fatal(err)
		}
		c.nodes[id].store = st
		c.start(id)
	}
	time.Sleep(10 * time.Second) // fake time, in which the ceilings of the start pass
	return c, func(full bool) {
		for id, d := range disks {
			if d.Occupy(-math.MaxInt64); full {
				d.Occupy(math.MaxInt64)
			}
			if err := c.nodes[id].real.CheckDisk(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Each kind of write is refused without a trace if it adds a value, and goes on if it doesn't.
func TestFullDisksRefuseOnlyNewValues(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		c, fill := fillable(t)
		co, ctx := c.coordinator(1, 0, coordinator.Options{}), t.Context()
		always := func(record.Record) bool { return true }
		transact := func(next record.Record) error {
			_, err := co.Transact(ctx, coordinator.Transaction{Keys: []string{next.Key, "~other"}, MaxBytes: 1 << 20,
				Decide: func(map[string]record.Record) ([]record.Record, error) { return []record.Record{next}, nil }})
			return err
		}
		writes := map[string]func(next record.Record) error{
			"Put": func(next record.Record) error { _, err := co.Put(ctx, next); return err },
			"Replace": func(next record.Record) error {
				_, err := co.Replace(ctx, next, func(record.Record) bool { return false })
				return err
			},
			"PutIf":    func(next record.Record) error { _, err := co.PutIf(ctx, next, always); return err },
			"Transact": transact,
			"lock": func(next record.Record) error {
				next.Lock = &record.Lock{Index: 1, Session: "s"}
				_, _, err := co.ChangeWithIntent(ctx, next.Key, coordinator.Intent{Locking: true},
					func(record.Record) (*record.Record, error) { return &next, nil })
				return err
			},
		}
		for name := range writes {
			if _, err := co.Put(ctx, record.Record{Key: name, Value: []byte("old")}); err != nil {
				t.Fatal(err)
			}
		}
		fill(true)
		co.Copies(c.view.Load(), time.Second)
		for name, write := range writes {
			for _, key := range []string{name, name + " new"} {
				err := write(record.Record{Key: key, Value: []byte("new")})
				if e, _ := errors.AsType[*coordinator.Error](err); e == nil || !e.NoEffect ||
					!errors.Is(err, coordinator.ErrQuorumUnavailable) || !strings.Contains(e.Detail, "b has a full disk") {
					t.Errorf("%s of %q on two full disks: %v, want a refusal without an effect", name, key, err)
				}
				if rec, found, _ := c.nodes["a"].store.Get(key); found != (key == name) || string(rec.Value) == "new" {
					t.Errorf("%s has left %+v on the node with room", name, rec)
				}
			}
		}
		if err := writes["lock"](record.Record{Key: "lock", Value: []byte("old")}); err != nil {
			t.Errorf("a lock that keeps the value: %v", err)
		}
		if err := writes["PutIf"](record.Record{Key: "PutIf", Value: []byte("o")}); err != nil {
			t.Errorf("a value that shrinks, as when a holder leaves a semaphore: %v", err)
		}
		for key, name := range map[string]string{record.BackupKey: "Put", record.FoldersKey: "PutIf"} {
			if err := writes[name](record.Record{Key: key, Value: []byte("{}")}); err != nil {
				t.Errorf("%s of %s: %v", name, key, err)
			}
		}
		for name, write := range writes {
			if err := write(record.Record{Key: name, Deleted: true}); err != nil {
				t.Errorf("a delete by %s: %v", name, err)
			}
		}
		fill(false)
		if err := writes["Put"](record.Record{Key: "k", Value: []byte("v")}); err != nil {
			t.Errorf("the first write once there is room: %v", err)
		}
	})
}

// Gateways that have just started know nothing of the full disks. Their values use up the reserve, and then stay on
// one node. Deletes that share a batch with them, and reads of their keys, succeed all the same.
func TestHalfDoneWritesEndNoReads(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		c, fill := fillable(t)
		ctx, value := t.Context(), bytes.Repeat([]byte("v"), 64<<10)
		co := c.coordinator(1, 0, coordinator.Options{})
		const keys = 40 // their values exceed the reserve
		for i := range keys {
			if _, err := co.Put(ctx, record.Record{Key: fmt.Sprint("old", i)}); err != nil {
				t.Fatal(err)
			}
		}
		fill(true)
		var clients sync.WaitGroup
		acked := make([]bool, keys)
		for i := range keys {
			clients.Go(func() {
				_, err := c.coordinator(uint64(2+i), 0, coordinator.Options{}).Put(ctx, record.Record{Key: fmt.Sprint(i), Value: value})
				acked[i] = err == nil
			})
			clients.Go(func() {
				if _, _, err := co.Delete(ctx, fmt.Sprint("old", i)); err != nil {
					t.Errorf("Delete: %v", err)
				}
			})
		}
		clients.Wait()
		if _, err := co.List(ctx, "", "", 2*keys, coordinator.ReadOptions{}); err != nil {
			t.Errorf("List: %v", err)
		}
		unrepaired := 0
		for i := range keys {
			rec, err := co.Get(ctx, fmt.Sprint(i), coordinator.ReadOptions{})
			if err != nil || (acked[i] && !rec.Exists()) {
				t.Errorf("Get of a key whose write was acknowledged: %v; it exists: %v, %v", acked[i], rec.Exists(), err)
			}
			if !rec.Exists() {
				unrepaired++
			}
		}
		if unrepaired == 0 || unrepaired == keys {
			t.Errorf("%d of %d values found no room, want some", unrepaired, keys)
		}
	})
}

// Node b has been full for long, and lacks most of the keys that are deleted. It still takes the tombstones that
// give it room.
func TestTombstonesOfMissedKeysLeaveRoomForOthers(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		c, fill := fillable(t)
		b := c.nodes["b"].real
		write := func(key string, deleted bool) wire.Status {
			status := make(chan wire.Status, 1)
			time.Sleep(time.Millisecond) // fake time, for a new version
			b.Handle(&wire.Request{Op: wire.OpWrite, Key: key, ReplicaSet: c.view.Load().ReplicaSet(hashring.SlotOf(key)),
				Record: record.Record{Key: key, Version: versionIn(0, 1), Deleted: deleted}},
				func(resp wire.Response) { status <- resp.Status })
			return <-status
		}
		long := strings.Repeat("k", 1000)
		write(long+"-held", false)
		fill(true)
		for i := 0; write(fmt.Sprint(long, i), true) == wire.OK; i++ {
		}
		if status := write(long+"-held", true); status != wire.OK {
			t.Errorf("the tombstone of a key that the node holds: %v", status)
		}
	})
}
