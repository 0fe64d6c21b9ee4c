package coordinator_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// waysToWrite store rec in place of held.
var waysToWrite = map[string]func(ctx context.Context, co *coordinator.Coordinator, held, rec record.Record) error{
	"Replace": func(ctx context.Context, co *coordinator.Coordinator, _, rec record.Record) error {
		_, err := co.Replace(ctx, rec, never)
		return err
	},
	"PutIf": func(ctx context.Context, co *coordinator.Coordinator, held, rec record.Record) error {
		_, err := co.PutIf(ctx, rec, func(record.Record) bool { return true })
		return err
	},
	"ChangeBatch": func(ctx context.Context, co *coordinator.Coordinator, _, rec record.Record) error {
		b := coordinator.Batch{Keys: []string{rec.Key}, Decide: func(int, record.Record) *record.Record { return &rec }}
		return co.ChangeBatch(ctx, b)[0].Err
	},
	"Transact": func(ctx context.Context, co *coordinator.Coordinator, _, rec record.Record) error {
		_, err := co.Transact(ctx, setWithOther(rec))
		return err
	},
}

func setWithOther(rec record.Record) coordinator.Transaction {
	return coordinator.Transaction{Keys: []string{rec.Key, "other"}, MaxBytes: 1 << 20,
		Decide: func(map[string]record.Record) ([]record.Record, error) {
			return []record.Record{rec, valued("other", "v")}, nil
		}}
}

func TestTheCreateIndexStaysUntilTheKeyIsDeleted(t *testing.T) {
	for name, write := range waysToWrite {
		inCluster(t, func(t *testing.T, c *cluster) {
			co := c.coordinator(1, 0, coordinator.Options{})
			var held record.Record
			var created uint64
			for i, deletes := range []bool{false, false, false, true, false, false} {
				rec := valued("k", fmt.Sprint(i))
				rec.Deleted, rec.Created = deletes, 2 // a caller may pass a copy of another key's record
				if err := write(t.Context(), co, held, rec); err != nil {
					t.Fatalf("%s %d: %v", name, i, err)
				}
				time.Sleep(2 * time.Second) // fake time, so that a batch finds the key uncontended
				want := created
				if !held.Exists() || deletes {
					want = 0
				}
				held = mustGet(t, co, "k")
				if held.Created != want {
					t.Errorf("%s %d: Created is %d, want %d", name, i, held.Created, want)
				}
				created = held.CreateIndex()
			}
		})
	}
}

// The value keeps the index of its creation, so its line needs no further member.
func TestARenewalOfANewKeyStoresNoCreated(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		first := mustPut(t, co, "k", "v")
		_, after, err := co.Change(t.Context(), "k", func(held record.Record) *record.Record {
			return &record.Record{Value: held.Value, Expires: 1 << 40, Origin: held.Known()}
		})
		if err != nil || after.Created != 0 || after.CreateIndex() != first.Index() {
			t.Errorf("the renewal is %+v, %v, want the CreateIndex %d without Created", after, err, first.Index())
		}
	})
}

func TestTheCreateIndexOutlastsTheGatewayOfATransaction(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		reader := c.coordinator(1, 0, coordinator.Options{})
		first := mustPut(t, reader, "k", "old")
		dying := c.intercepted(2, coordinator.Options{}, func(m message) {
			if m.Op == wire.OpAccept && !record.IsDecisionKey(m.Key) && m.Record.Pending().IsZero() {
				m.replies <- wire.Reply{Node: m.node, Err: wire.ErrNotSent}
			} else {
				c.deliver(m)
			}
		})
		_, _ = dying.Transact(t.Context(), setWithOther(valued("k", "new"))) // only its decision has the new values
		if got := mustGet(t, reader, "k"); string(got.Value) != "new" || got.CreateIndex() != first.Index() {
			t.Errorf("k is %+v, want the new value with the CreateIndex %d", got, first.Index())
		}
	})
}
