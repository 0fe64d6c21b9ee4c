package coordinator_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

// deleteAtomically deletes keys, which are sorted, in one transaction.
func deleteAtomically(t *testing.T, co *coordinator.Coordinator, keys ...string) error {
	_, err := co.Transact(t.Context(), coordinator.Transaction{Keys: keys, MaxBytes: 1 << 20,
		Decide: func(map[string]record.Record) (deletes []record.Record, _ error) {
			for _, key := range keys {
				deletes = append(deletes, record.Record{Key: key, Deleted: true})
			}
			return deletes, nil
		}})
	return err
}

// The reserves of 1.6 MiB can't hold the copies that an atomic delete makes. Its refusal must leave the keys so that
// they can be listed and deleted, also if the gateway learns of the full disks only on the way.
func TestAnAtomicDeleteOnFullDisksLeavesItsKeysUsable(t *testing.T) {
	tier.CI(t)
	for name, tt := range map[string]struct {
		keys, size int
		knows      bool
		want       error
	}{
		"many values":                      {40, 64 << 10, true, coordinator.ErrTooLarge},
		"many values, at a new gateway":    {200, 4 << 10, false, coordinator.ErrTooLarge},
		"values beyond half of a reserve":  {3, 900 << 10, true, coordinator.ErrTooLarge},
		"the same values at a new gateway": {3, 900 << 10, false, coordinator.ErrQuorumUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, fill := fillable(t)
				co, ctx := c.coordinator(1, 0, coordinator.Options{}), t.Context()
				var keys []string
				for i := range tt.keys {
					keys = append(keys, fmt.Sprintf("k%03d", i))
					value := slices.Repeat([]byte("v"), tt.size)
					if _, err := co.Put(ctx, record.Record{Key: keys[i], Value: value}); err != nil {
						t.Fatal(err)
					}
				}
				synctest.Wait()
				if fill(true); tt.knows {
					co.Copies(c.view.Load(), time.Second)
				}
				err := deleteAtomically(t, co, keys...)
				if !errors.Is(err, tt.want) || !strings.Contains(err.Error(), "one by one") {
					t.Errorf("the atomic delete: %v, want %v with advice", err, tt.want)
				}
				for _, key := range keys {
					if rec, err := co.Get(ctx, key, coordinator.ReadOptions{}); err != nil || len(rec.Value) != tt.size {
						t.Fatalf("Get(%s) has %d bytes: %v", key, len(rec.Value), err)
					}
				}
				if _, err := co.List(ctx, "", "", 1000, coordinator.ReadOptions{}); err != nil {
					t.Errorf("List: %v", err)
				}
				for _, key := range keys { // as DELETE ?recurse does
					if _, err := co.Replace(ctx, record.Record{Key: key, Deleted: true},
						func(record.Record) bool { return false }); err != nil {
						t.Fatalf("the delete of %s: %v", key, err)
					}
				}
			})
		})
	}
}

// Requests that full disks refuse are sent again, until a node sheds some.
func TestFullDisksAreNoOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, status := newCluster(t, 1, 3, "a", "b", "c"), map[string]wire.Status{}
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			m.replies <- wire.Reply{Node: m.node, Response: wire.Response{Status: status[m.node]}}
		})
		for _, tt := range []struct {
			b, c wire.Status
			want error
		}{
			{wire.Overloaded, wire.Full, limits.ErrOverloaded},
			{wire.Full, wire.Full, coordinator.ErrQuorumUnavailable},
		} {
			status["a"], status["b"], status["c"] = wire.Overloaded, tt.b, tt.c
			if err := deleteAtomically(t, co, "k"); !errors.Is(err, tt.want) {
				t.Errorf("with the answers %v: %v, want %v", status, err, tt.want)
			}
		}
	})
}
