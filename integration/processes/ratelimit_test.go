//go:build integration && linux

package processes

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/tier"
)

func TestMovesLeaveConsulsRateLimitToClients(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	m := migration{Cluster: NewCluster(t, Options{GatewayEnv: []string{"RINGKV_FROM_CONSUL=*"},
		Consul: consultest.StartWith(t, "limits { rpc_rate = 50, rpc_max_burst = 50 }")})}
	var ops api.KVTxnOps
	for i := range 1200 { // a pass reads them by 100 requests
		ops = append(ops, &api.KVTxnOp{Verb: api.KVSet, Key: fmt.Sprintf("app/%c%d", 0x100+i%100, i)})
	}
	for some := range slices.Chunk(ops, 64) {
		consultest.Await(t, "Consul stores the keys", func() bool {
			ok, _, _, _ := m.Consul.Client.KV().Txn(some, nil)
			return ok
		})
		time.Sleep(100 * time.Millisecond) // the limit's burst is left for what follows
	}

	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	for name, keys := range map[string]*api.KV{"the gateway": m.keysAt(t, "g1"), "the agent": m.Consul.Client.KV()} {
		clients.Go(func() {
			for ; ctx.Err() == nil; poll.Pause(ctx, 200*time.Millisecond) {
				if _, _, err := keys.Get("web/a", nil); err != nil {
					t.Errorf("a client of %s: %v", name, err)
				}
			}
		})
	}
	m.move(t, "adopt", "app/", "g1")
	m.run(t, "finish -yes app/", 0, "deleted in Consul")
	m.move(t, "release", "app/", "g1")
}
