package wire

import "testing"

func TestReplicasMayDifferOnlyIfBothSidesFollowThePlacement(t *testing.T) {
	placed := func(n int) func() int { return func() int { return n } }
	for name, c := range map[string]struct {
		node     ServerOptions
		caller   PoolOptions
		accepted bool
	}{
		"both follow": {
			ServerOptions{Replicas: 5, FollowsPlacement: true}, PoolOptions{PlacedReplicas: placed(3)}, true},
		"a caller with a list": {ServerOptions{Replicas: 5, FollowsPlacement: true}, PoolOptions{Replicas: 3}, false},
		"a node of a list":     {ServerOptions{Replicas: 5}, PoolOptions{PlacedReplicas: placed(3)}, false},
		"a node of a list, and another flag at the caller": {
			ServerOptions{Replicas: 5}, PoolOptions{Replicas: 3, PlacedReplicas: placed(5)}, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := startNode(t, "127.0.0.1:0", c.node, newMemory())
			if got := ask(t, startPool(t, c.caller), "n1", n.addr, readOf("key"), patience); (got.Err == nil) != c.accepted {
				t.Errorf("the reply has the error %v; want it accepted: %v", got.Err, c.accepted)
			}
		})
	}
}
