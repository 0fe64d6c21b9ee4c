//go:build integration && linux

package processes

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/membership"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// nodeService is the default of -service.
const nodeService = "ringkv-node"

// A node that has strayed into a cluster of the last release doesn't give it its placement, also once it is
// back in its own.
func TestStrayNodeLeavesAReleaseAlone(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	production := NewCluster(t, Options{Programs: buildReleased(t)})
	staging := newStaging(t, production.Consul)
	live := load.NumberedKeys("app/", 20, "production")
	production.store(t, "g1", live)
	before := production.storedPlacement(t)

	staging.Stop(t, "n9")
	staging.Start(t, "n9", "RINGKV_SERVICE="+nodeService)
	production.awaitFailingCheck(t, "n9", staging.awaitConflict(t, "n9"))
	staging.Stop(t, "n9")
	staging.Start(t, "n9")
	staging.WaitWhole(t)

	production.Start(t, "n4") // before any change, the controller asks all nodes for their placement
	load.Eventually(t, patience, "production's placement changes", func() error {
		if production.storedPlacement(t) == before {
			return errors.New("it is the same")
		}
		return nil
	})
	if now := production.storedPlacement(t); !strings.Contains(now, `"n1"`) || strings.Contains(now, `"n9"`) {
		t.Fatalf("production's placement is %s", now)
	}
	production.expectKeys(t, "g1", "app/", live)
}

// newStaging starts a cluster with the service staging, a node n9 and a gateway. A change of weight has
// put its generation above that of a new cluster.
func newStaging(t *testing.T, consul *consultest.Agent) *Cluster {
	t.Helper()
	own := []string{"RINGKV_SERVICE=staging"}
	staging := NewCluster(t, Options{Nodes: none, Gateways: none, Consul: consul,
		NodeEnv: append(own, "RINGKV_BOOTSTRAP_EXPECT=1"), GatewayEnv: own})
	staging.Start(t, "n9")
	staging.Start(t, "g1")
	staging.WaitWhole(t)
	staging.restart(t, "n9", "RINGKV_WEIGHT=2")
	load.Eventually(t, patience, "staging has a later generation", func() error {
		ring, err := staging.client.Ring(t, staging.Address(t, "g1"))
		if err == nil && ring.Generation == 0 {
			err = errors.New("it has generation 0")
		}
		return err
	})
	return staging
}

// storedPlacement returns the placement in Consul.
func (c *Cluster) storedPlacement(t *testing.T) string {
	t.Helper()
	pair, _, err := c.Consul.Client.KV().Get(membership.Key(nodeService), nil)
	if err != nil || pair == nil {
		t.Fatalf("the placement in Consul is %v (%v)", pair, err)
	}
	return string(pair.Value)
}

// awaitFailingCheck waits until all of a node's checks in Consul have run, and one fails with this reason.
func (c *Cluster) awaitFailingCheck(t *testing.T, id, reason string) {
	t.Helper()
	load.Eventually(t, patience, "a check of "+id+" fails with the reason", func() error {
		checks, _, err := c.Consul.Client.Health().Checks(nodeService, nil)
		ran, fails := true, false
		for _, check := range checks {
			if check.ServiceID == nodeService+"-"+id {
				critical := check.Status == api.HealthCritical
				ran = ran && (!critical || check.Output != "")
				fails = fails || (critical && strings.Contains(check.Output, reason))
				err = errors.Join(err, fmt.Errorf("%s is %s: %s", check.CheckID, check.Status, check.Output))
			}
		}
		if ran && fails {
			return nil
		}
		return errors.Join(errors.New("none does"), err)
	})
}

// newSession returns a session without checks, and with the shortest lock delay.
func newSession(t *testing.T, client *api.Client, behavior string) string {
	t.Helper()
	id, _, err := client.Session().CreateNoChecks(
		&api.SessionEntry{Behavior: behavior, LockDelay: time.Millisecond}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// acquire takes a free lock. It repeats a request that a busy machine has made fail.
func acquire(t *testing.T, client *api.Client, pair *api.KVPair) {
	t.Helper()
	load.Eventually(t, patience, "a session acquires "+pair.Key, func() error {
		held, _, err := client.KV().Acquire(pair, nil)
		if err == nil && !held {
			t.Fatalf("%s isn't free", pair.Key)
		}
		return err
	})
}

// commit sets keys in one transaction. It repeats one that a busy machine has made fail.
func commit(t *testing.T, client *api.Client, keys load.KeySet) {
	t.Helper()
	var ops api.TxnOps
	for key, value := range keys {
		ops = append(ops, &api.TxnOp{KV: &api.KVTxnOp{Verb: api.KVSet, Key: key, Value: []byte(value)}})
	}
	load.Eventually(t, patience, "a transaction commits", func() error {
		ok, response, _, err := client.Txn().Txn(ops, nil)
		if err == nil && !ok {
			err = fmt.Errorf("it was rolled back: %+v", response.Errors)
		}
		return err
	})
}
