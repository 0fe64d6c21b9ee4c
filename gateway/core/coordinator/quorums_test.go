package coordinator_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/oracle"
	"ringkv/integration/harness/tier"
)

// TestLinearizableWithOtherQuorums is TestLinearizable with other numbers of copies, with
// coordinators that ask for different quorums, and with clients that meet at one key all the time.
func TestLinearizableWithOtherQuorums(t *testing.T) {
	tier.CI(t)
	wantLinearizable(t, *seeds/4, contendedRun)
}

// contendedRun returns the history of one seed.
func contendedRun(t *testing.T, seed uint64) []oracle.Op {
	history := oracle.NewHistory(nil)
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		history = oracle.NewHistory(func() time.Duration { return time.Since(start) })
		rng := rand.New(rand.NewPCG(seed, 3))
		n := []int{1, 2, 2, 4, 5, 5}[rng.IntN(6)]
		ids := []string{"a", "b", "c", "d", "e", "f"}[:max(2, n+rng.IntN(2))]
		c := newCluster(t, seed, n, ids...)
		var cos []*coordinator.Coordinator
		for i := range 3 {
			w := n/2 + 1 + rng.IntN(n-n/2)
			skew := time.Duration((rng.IntN(40)-20)*(1+rng.IntN(50))) * time.Millisecond
			cos = append(cos, c.coordinator(uint64(i+1), skew,
				coordinator.Options{Replicas: n, WriteQuorum: w,
					Timeout: 300 * time.Millisecond}))
		}
		var clients sync.WaitGroup
		for i := range 6 {
			own := rand.New(rand.NewPCG(seed, uint64(100+i)))
			clients.Go(func() {
				for n := range 18 {
					time.Sleep(time.Duration(own.ExpFloat64() * float64(4*time.Millisecond)))
					if own.IntN(5) < 2 {
						key, value := []string{"x", "y"}[own.IntN(4)/3], fmt.Sprintf("%d.%d", i, n)
						op := history.Begin(i, oracle.Put, key, value)
						v, err := cos[own.IntN(len(cos))].Put(t.Context(), valued(key, value))
						end(op, err, oracle.Answer{Version: v.String()})
						continue
					}
					c.operate(t.Context(), history, cos[own.IntN(len(cos))], own, i, n)
				}
			})
		}
		disturbed := make(chan struct{})
		go func() { defer close(disturbed); c.disturb(rng, ids) }()
		clients.Wait()
		<-disturbed
	})
	return history.Ops()
}

// A write quorum that was asked for holds while the cluster has fewer nodes than copies. Without
// one, the nodes that are there are enough.
func TestSmallClustersKeepTheWriteQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 3, "a", "b")
		usual := c.coordinator(1, 0, coordinator.Options{})
		strict := c.coordinator(2, 0, coordinator.Options{WriteQuorum: 3})
		mustPut(t, usual, "k", "v")
		always := func(record.Record) bool { return true }
		_, put := strict.Put(t.Context(), valued("k", "w"))
		_, putIf := strict.PutIf(t.Context(), valued("k", "w"), always)
		_, _, deleted := strict.Delete(t.Context(), "k")
		for _, err := range []error{put, putIf, deleted} {
			wantError(t, err, coordinator.ErrQuorumUnavailable, true, "-write-quorum 3")
		}
		wantValue(t, strict, "k", "v")
	})
}

// Two of three were a majority when the gateway was configured. After a raise to five replicas, they aren't.
func TestAWriteQuorumFromBeforeARaiseIsNoMinority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 5, "a", "b", "c", "d", "e")
		co := c.coordinator(1, 0, coordinator.Options{Replicas: 3, WriteQuorum: 2})
		mustPut(t, co, "k", "v")
		for _, id := range []string{"c", "d", "e"} {
			c.kill(id)
		}
		if _, err := co.Put(t.Context(), valued("k", "w")); err == nil {
			t.Error("two of five replicas have acknowledged a write")
		}
	})
}
