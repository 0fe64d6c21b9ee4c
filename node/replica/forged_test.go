package replica_test

import (
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

// Anybody who reaches a node's port can name a replica set of a slot. A node that promised it would
// refuse the slot's real replicas for good, and a promise near the highest generation would leave
// none for the placement.
func TestForgedEpochIsNotPromised(t *testing.T) {
	tier.CI(t)
	for name, forged := range map[string]*placement.ReplicaSet{
		"made-up replicas":    later(2, "x", "y", "z"),
		"one made-up replica": later(2, "a", "b", "z"),
		"another disk":        {Epoch: 2, Nodes: []string{"a/disk-a", "b/disk-b", "c/disk-x"}},
		"a huge generation":   later(1<<60, "a", "b", "c"),
		"the last generation": later(placement.MaxGeneration, "a", "b", "c"),
		"too few replicas":    later(2, "a"),
		"one replica twice":   later(2, "a", "a", "b"),
		"no replicas":         later(2),
	} {
		for _, op := range []wire.Op{wire.OpRead, wire.OpHandoff, wire.OpCopy, wire.OpPrepare,
			wire.OpWrite, wire.OpWriteBack, wire.OpAccept} {
			bubble(t, func(t *testing.T) {
				st := newStore()
				j := join(t, st, well)
				j.want(j.read(j.now), wire.OK)
				req := &wire.Request{Op: op, ReplicaSet: forged, Key: "k", Ballot: ver(20)}
				if req.Record.Key, req.Record.Version = "k", ver(20); op == wire.OpCopy {
					req.Key, req.Slot, req.Keys = "", hashring.SlotOf("k"), []string{"k"}
				}
				if resp := <-j.send(req); resp.Status != wire.NotReady {
					t.Errorf("%s, op %d: %v, want %v", name, op, resp.Status, wire.NotReady)
				}
				if p, _ := j.Progress(); p.Promised != 1 {
					t.Errorf("%s, op %d: generation %d is promised, want 1", name, op, p.Promised)
				}
				j.want(j.read(j.now), wire.OK)
				j.stop()
				j = join(t, st, well)
				j.want(j.read(j.now), wire.OK)
			})
		}
	}
}
