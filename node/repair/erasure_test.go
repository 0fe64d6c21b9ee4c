package repair_test

import (
	"bytes"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore"
)

const secret = "the secret"

// The store erases only what is obsolete. So however a value ends, the node has to replace each record
// that has it, without any request of a client.
func TestWhatEndsByItselfIsErased(t *testing.T) {
	var d *faulty.Disk
	t.Run("expired", func(t *testing.T) {
		withTransactions(t, repair.Options{}, func(c *txnCluster) {
			co := expire(c.Cluster, c.all...)
			if _, err := co.Put(c.T.Context(), expiring("k", secret, time.Second)); err != nil {
				c.T.Fatal(err)
			}
			d = settle(c.Cluster)
		})
		wantErased(t, d)
	})
	t.Run("deleted with its session, under a ballot", func(t *testing.T) {
		withLocks(t, func(c *lockCluster) {
			c.unlock(c.all...)
			rec := c.Record("k", c.At(0), secret)
			rec.Lock = &record.Lock{Session: "s", Delete: true}
			for _, id := range c.all {
				c.Want(id, &wire.Request{Op: wire.OpRepair, Key: "k", Record: rec}, wire.OK)
				c.Want(id, &wire.Request{Op: wire.OpPrepare, Key: "k", Ballot: c.At(-time.Second)}, wire.OK)
			}
			c.consul.end("s")
			d = settle(c.Cluster)
		})
		wantErased(t, d)
	})
	t.Run("replaced by an abandoned transaction", func(t *testing.T) {
		withTransactions(t, repair.Options{}, func(c *txnCluster) {
			c.finish(c.all...)
			id := c.begin()
			c.pend(id, secret, c.all...)
			c.decide(id, c.all...)
			d = settle(c.Cluster)
		})
		wantErased(t, d)
	})
	t.Run("in a decision", func(t *testing.T) {
		withTransactions(t, repair.Options{}, func(c *txnCluster) {
			c.finish(c.all...)
			id := c.begin()
			changes := record.EncodeChanges([]record.Record{{Key: "k", Value: []byte(secret)}})
			c.accept(record.Record{Key: record.DecisionKey(id), Version: id, Lock: new(record.Lock), Value: changes},
				c.all...)
			c.Write("k", c.begin(), "", c.all...)
			d = settle(c.Cluster)
		})
		wantErased(t, d)
	})
	t.Run("handed off", func(t *testing.T) {
		withTransactions(t, repair.Options{}, func(c *txnCluster) {
			c.Write("k", c.begin(), secret, c.all...)
			c.Move("a", "b")
			d = settle(c.Cluster)
		})
		wantErased(t, d)
	})
}

// settle lets a cluster run for a minute, and returns the disk of the node OnDisk.
func settle(c *replicatest.Cluster) *faulty.Disk {
	d := c.Nodes[replicatest.OnDisk].Disk
	if time.Sleep(10 * time.Millisecond); len(filesWithSecret(d)) == 0 { // fake time, for the last replica
		c.T.Fatal("the value was never on the disk")
	}
	time.Sleep(time.Minute)
	return d.Clone()
}

func filesWithSecret(d *faulty.Disk) []string {
	return slices.DeleteFunc(d.Names(), func(name string) bool {
		return !bytes.Contains(d.Bytes(name), []byte(secret))
	})
}

// wantErased runs the store of that node alone, since a day of a cluster would take long. It has no
// history, so the secret must be gone after that day.
func wantErased(t *testing.T, d *faulty.Disk) {
	synctest.Test(t, func(t *testing.T) {
		st, err := jsonstore.Open(d, jsonstore.Options{Node: replicatest.OnDisk, Disk: "disk-" + replicatest.OnDisk})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(24 * time.Hour)
		if err := st.Close(); err != nil {
			t.Error(err)
		}
	})
	if names := filesWithSecret(d); len(names) > 0 {
		t.Errorf("the value is still in %q", names)
	}
}
