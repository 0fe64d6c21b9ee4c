package replica_test

import (
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

// Only a has the write of k, and is cut off while the slot is at b, c and d. All sleeps are in fake time.
func TestAStrayStaysBelowABallot(t *testing.T) {
	for _, isKeyByKey := range []bool{false, true} {
		bubble(t, func(t *testing.T) {
			c := replicatest.NewWithSlots(t, repair.Options{}, func(slot int) bool { return slot == hashring.SlotOf("k") },
				"a", "b", "c", "d")
			time.Sleep(time.Second)
			ordinary := replicatest.Neighbours("k", 1)[0]
			c.Write(ordinary, c.At(0), "v", "a", "b", "c")
			c.Interfere(func(from, to string, _ *wire.Request) *wire.Response {
				if from == "a" || to == "a" {
					return &wire.Response{Status: wire.NotReady}
				}
				return nil
			})
			c.Write("k", c.At(0), "x", "a")
			c.Move("b", "c", "d")
			time.Sleep(time.Minute)
			for _, id := range []string{"b", "c", "d"} {
				c.Want(id, &wire.Request{Op: wire.OpPrepare, Key: "k", Ballot: c.At(0), Volatile: true}, wire.OK)
			}
			c.Interfere(func(_, _ string, req *wire.Request) *wire.Response {
				if isKeyByKey && req.Op == wire.OpHandoff && req.Key == "" {
					return &wire.Response{Status: wire.NotReady}
				}
				return nil
			})
			c.Move("a", "b", "c")
			time.Sleep(2 * time.Minute)
			for _, id := range []string{"a", "b", "c"} {
				stray := c.Ask(id, &wire.Request{Op: wire.OpRead, Key: "k"})
				if holds := stray.Record.Exists(); (holds && stray.Accepted) || (id == "a" && !holds) {
					t.Errorf("key by key: %t, a read of the stray from %s gets %+v", isKeyByKey, id, stray)
				}
				if got := c.Ask(id, &wire.Request{Op: wire.OpRead, Key: ordinary}); !got.Record.Exists() || !got.Accepted {
					t.Errorf("key by key: %t, a read of another key from %s gets %+v", isKeyByKey, id, got)
				}
			}
		})
	}
}
