package replica_test

import (
	"fmt"
	"strings"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// After wire.Full, a coordinator would refuse new values of existing keys, too.
func TestANodeWithoutMemoryDoesNotReportAFullDisk(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.want(f.request(wire.OpWrite, "old", ver(1), "first"), wire.OK)
		f.store.noMemory.Store(true)
		refusal := f.want(f.request(wire.OpWrite, "new", ver(2), "value"), wire.NotReady)
		if !strings.Contains(refusal.Detail, "memory") {
			t.Errorf("the new key is refused because the node %s", refusal.Detail)
		}
		f.want(f.request(wire.OpWrite, "old", ver(3), "second"), wire.OK)
		f.wantRead("old", "second")
	})
}

func TestANodeWithoutMemoryStillRepairsItsKeys(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const oldKey = "old"
		slot, newKey := hashring.SlotOf(oldKey), "new"
		for i := 0; hashring.SlotOf(newKey) != slot; i++ {
			newKey = fmt.Sprint("new", i)
		}
		f := start(t, newStore(), true)
		f.want(f.request(wire.OpWrite, oldKey, ver(1), "stale"), wire.OK)
		fence := ver(4)
		merge := func() error {
			return f.Merge(t.Context(), slot, f.replicas(oldKey), fence, []record.Record{
				{Key: newKey, Version: ver(2), Value: []byte("missed")},
				{Key: oldKey, Version: ver(3), Value: []byte("repaired")},
			})
		}

		f.store.noMemory.Store(true)
		if err := merge(); err == nil {
			t.Error("the repair succeeds without one of its keys")
		}
		f.wantRead(oldKey, "repaired")
		if f.State(slot).Fence == fence {
			t.Error("the write fence has passed a key that the node lacks")
		}

		f.store.noMemory.Store(false)
		if err := merge(); err != nil {
			t.Fatal(err)
		}
		f.wantRead(newKey, "missed")
		if got := f.State(slot).Fence; got != fence {
			t.Errorf("the write fence is %v, want %v", got, fence)
		}
	})
}
