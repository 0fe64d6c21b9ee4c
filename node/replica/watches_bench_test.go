package replica

import (
	"fmt"
	"testing"

	"ringkv/hashring"
)

// One slot moves while clients wait for 64 Ki keys of other slots. All writes wait for this.
func BenchmarkWatchesWhenASlotMoves(b *testing.B) {
	const moving = 7
	ws := &watches{}
	for i := range 1 << 16 {
		if key := fmt.Sprint("app/key/", i); hashring.SlotOf(key) != moving {
			ws.add(key, false, &watch{tell: func() {}})
		}
	}
	for b.Loop() {
		ws.take(nil, []move{{slot: moving, epoch: 1}})
	}
}
