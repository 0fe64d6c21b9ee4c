package server

import "testing"

func TestTheCollectorHasRoomToCopyStacks(t *testing.T) {
	const mib = 1 << 20
	cases := []struct{ heap, stacks, want int64 }{{10, 0, 360}, {90, 140, 290}, {130, 150, 328}, {200, 150, 360}}
	for _, c := range cases {
		if got := ceiling(360*mib, c.heap*mib, c.stacks*mib); got != c.want*mib {
			t.Errorf("with a heap of %d and stacks of %d MiB: %d MiB, want %d", c.heap, c.stacks, got/mib, c.want)
		}
	}
}
