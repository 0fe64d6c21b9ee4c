package inprocess_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// All nodes and g1 are in one zone. Clients write below app/busy/ through g1, and another one watches through g2.
func TestOneReaderHoldsAWriterForUnderATwentiethOfItsTime(t *testing.T) {
	tier.CI(t)
	for _, tc := range []struct {
		roundTrip time.Duration // between g2 and the nodes
		prefix    string
		writers   int
		ballots   bool          // the writers send transactions, whose accepts pass a hold
		pause     time.Duration // between two writes. It saves CPU time, and is too short for a quiet pass
		lasts     time.Duration
		mostApart time.Duration // between two responses to the watcher
	}{
		{0, "app/", 3, false, 0, time.Second, 300 * time.Millisecond},
		{30 * time.Millisecond, "", 1, false, 4 * time.Millisecond, 6 * time.Second, 1500 * time.Millisecond},
		{70 * time.Millisecond, "app/", 1, false, 8 * time.Millisecond, 10 * time.Second, 2500 * time.Millisecond},
		{70 * time.Millisecond, "app/", 1, true, 8 * time.Millisecond, 10 * time.Second, 2500 * time.Millisecond},
	} {
		t.Run(fmt.Sprintf("%v away, prefix %q, ballots %v", tc.roundTrip, tc.prefix, tc.ballots), func(t *testing.T) {
			t.Parallel()
			o := inprocess.Options{Nodes: inprocess.None, Gateways: inprocess.None, Zones: inprocess.Apart(tc.roundTrip)}
			inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
				for _, program := range []string{"n1", "n4", "n7", "g1", "g2"} {
					c.Start(t, program)
				}
				c.WaitWhole(t)
				c.Store(t, "g2", inprocess.Keys{"app/k": "v"})
				var writers sync.WaitGroup
				defer writers.Wait()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				for i := range tc.writers {
					writers.Go(func() { writeBusyKey(ctx, t, c, fmt.Sprint("app/busy/", i), tc.ballots, tc.pause) })
					time.Sleep(300 * time.Microsecond) // or the writers would rest at the same moments
				}

				kv, query := c.ConsulClient(t, c.Address(t, "g2")).KV(), new(api.QueryOptions)
				awaitChange := func() time.Duration {
					began := time.Now()
					_, meta, err := kv.List(tc.prefix, query)
					if err != nil {
						t.Fatal(err)
					}
					query.WaitIndex = meta.LastIndex
					return time.Since(began)
				}
				held := func() float64 { return sumOfMetric(t, c, "ringkv_replica_held_write_seconds_total", "n1") }
				for range 3 { // no earlier hold delays the first one, and the measurement has to begin at the end of one
					awaitChange()
				}
				began, heldBefore, responses := time.Now(), held(), 0
				var longest time.Duration
				for ; time.Since(began) < tc.lasts; responses++ {
					longest = max(longest, awaitChange())
				}
				seconds := time.Since(began).Seconds()
				share := (held() - heldBefore) / seconds / float64(tc.writers)
				t.Logf("the writer is held for %.1f %% of its time; %.2f responses a second, at most %v apart",
					100*share, float64(responses)/seconds, longest)
				if share >= 1.0/20 {
					t.Errorf("the writer is held for %.1f %% of its time, want under 5", 100*share)
				}
				if share == 0 && tc.roundTrip > 0 {
					t.Error("the far watcher has needed no hold, so the writer pauses for too long")
				}
				if longest > tc.mostApart {
					t.Errorf("the watcher has waited for %v, want at most %v", longest, tc.mostApart)
				}
			})
		})
	}
}

func writeBusyKey(ctx context.Context, t *testing.T, c *inprocess.Cluster, key string, ballots bool, pause time.Duration) {
	for n := 1; ctx.Err() == nil; n++ {
		path, body := "/v1/kv/"+key, fmt.Sprint(n)
		if ballots {
			path = "/v1/txn"
			body = fmt.Sprintf(`[{"KV":{"Verb":"set","Key":"%s","Flags":%d,"Value":"dg=="}},`+
				`{"KV":{"Verb":"set","Key":"%[1]s2","Flags":%d,"Value":"dg=="}}]`, key, n)
		}
		if reply := c.Client.Do(t.Context(), "PUT", c.Address(t, "g1"), path, &body); reply.Status != 200 {
			t.Errorf("PUT %s = %v", path, reply)
			return
		}
		time.Sleep(pause)
	}
}
