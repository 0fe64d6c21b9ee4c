package watches

import (
	"fmt"
	"slices"
	"testing"

	"ringkv/hashring"
)

// One slot moves while clients wait for 64 Ki keys of other slots. All writes wait for this.
func BenchmarkWatchesWhenASlotMoves(b *testing.B) {
	const moving = 7
	ws := &Set{}
	for i := range 1 << 16 {
		if key := fmt.Sprint("app/key/", i); hashring.SlotOf(key) != moving {
			ws.add(key, false, &watch{tell: func() {}})
		}
	}
	for b.Loop() {
		ws.take(nil, []Move{{Slot: moving, Epoch: 1}})
	}
}

// The slots of one rebalance end the watch of a prefix once, and not if its gateway knew of them.
func TestWatchesOfAPrefixOutlastKnownMoves(t *testing.T) {
	var ws Set
	var told []uint64
	for generation := range uint64(4) {
		ws.add("app/", true, &watch{tell: func() { told = append(told, generation) }, generation: generation})
	}
	for _, step := range []struct {
		epoch uint64
		want  []uint64
	}{{0, []uint64{0}}, {2, []uint64{0, 1}}, {2, []uint64{0, 1}}, {4, []uint64{0, 1, 2, 3}}} {
		ws.Changed(nil, []Move{{7, step.epoch}})
		if slices.Sort(told); !slices.Equal(told, step.want) {
			t.Errorf("after epoch %d, watches of generations %v have ended, want %v", step.epoch, told,
				step.want)
		}
	}
}
