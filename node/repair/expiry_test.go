package repair_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
	"ringkv/node/replica"
)

// A caller is how the coordinator in a node reaches the nodes of a cluster.
type caller struct{ replica.Peers }

func (caller) Silent(string) bool { return false }

func (caller) Unheard(string) time.Duration   { return 0 }
func (caller) RoundTrip(string) time.Duration { return 0 }
func (caller) AwaitsLarge(string) bool        { return false }
func (caller) OnStop(func(string, wire.Stop)) {}

// expire lets all nodes of a cluster delete expired keys until the test ends, and returns the
// coordinator of one of them.
func expire(s *replicatest.Cluster, ids ...string) *coordinator.Coordinator {
	s.T.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	s.T.Cleanup(func() { cancel(); running.Wait() })
	var last *coordinator.Coordinator
	for _, id := range ids {
		h := s.Nodes[id]
		co, err := coordinator.New(s.View.Load, caller{s.Peers(id)}, h.Clock,
			coordinator.Options{Self: id})
		if err != nil {
			s.T.Fatal(err)
		}
		running.Go(func() { _ = repair.Expire(ctx, h.Replica, co) })
		last = co
	}
	return last
}

// expiring returns a record that expires after some time.
func expiring(key, value string, after time.Duration) record.Record {
	return record.Record{Key: key, Value: []byte(value), Expires: time.Now().Add(after).Unix()}
}

func TestExpiredKeysAreDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c")
		co := expire(s, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		put := func(rec record.Record) {
			t.Helper()
			if _, err := co.Put(t.Context(), rec); err != nil {
				t.Fatal(err)
			}
		}
		for _, key := range []string{"k", "key", "key1", "key2"} {
			put(expiring(key, "v", 30*time.Second))
		}
		time.Sleep(29 * time.Second)
		put(expiring("key1", "v", 30*time.Second))          // the same value, renewed
		put(record.Record{Key: "key2", Value: []byte("v")}) // for good
		s.WantHeld("k", "v", "a", "b", "c")
		time.Sleep(3 * time.Second)
		s.WantHeld("k", "", "a", "b", "c")
		s.WantHeld("key", "", "a", "b", "c")
		s.WantHeld("key1", "v", "a", "b", "c")
		time.Sleep(time.Minute)
		s.WantHeld("key1", "", "a", "b", "c")
		s.WantHeld("key2", "v", "a", "b", "c")
	})
}

// The first replica of a key is down, or has missed the write: the next one deletes the key.
func TestEachReplicaDeletesExpiredKeys(t *testing.T) {
	for _, down := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s := replicatest.New(t, repair.Options{Every: time.Hour}, "a", "b", "c")
			time.Sleep(10 * time.Second) // fake time
			var ids []string
			for _, replica := range s.View.Load().Replicas(hashring.SlotOf("k")) {
				ids = append(ids, replica.ID)
			}
			expire(s, ids[1:]...)
			rec := expiring("k", "v", 10*time.Second)
			rec.Version = s.At(0)
			for _, id := range ids[1:] {
				s.Want(id, &wire.Request{Op: wire.OpWrite, Key: "k", Record: rec}, wire.OK)
			}
			if down {
				s.Kill(ids[0])
			}
			time.Sleep(12 * time.Second)
			if !down {
				s.WantHeld("k", "v", ids[1:]...)
				time.Sleep(5 * time.Second)
			}
			s.WantHeld("k", "", ids[1:]...)
		})
	}
}

// The first replica has missed that a client renewed the key: it may not touch the key.
func TestRenewedKeyStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{Every: time.Hour}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		replicas := s.View.Load().Replicas(hashring.SlotOf("k"))
		first, second, third := replicas[0].ID, replicas[1].ID, replicas[2].ID
		store := func(value string, after time.Duration, ids ...string) {
			rec := expiring("k", value, after)
			rec.Version = s.At(0)
			for _, id := range ids {
				s.Want(id, &wire.Request{Op: wire.OpWrite, Key: "k", Record: rec}, wire.OK)
			}
		}
		store("v", 10*time.Second, first, second, third)
		time.Sleep(5 * time.Second)
		store("renewed", time.Hour, second, third)
		expire(s, first)
		before, _ := s.Nodes[second].Store().Head("k")
		time.Sleep(20 * time.Second)
		s.WantHeld("k", "renewed", second, third)
		if after, _ := s.Nodes[second].Store().Head("k"); after.Version != before.Version {
			t.Errorf("the key was written again: version %v, before %v", after.Version, before.Version)
		}
	})
}
