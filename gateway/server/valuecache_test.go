package server

import "testing"

func TestTheValueCacheFollowsTheMemory(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct{ limit, live, want int64 }{
		{0, 900, 16}, {128, 20, 4}, {512, 256, 16}, {512, 257, 0}, {8192, 100, 32},
	} {
		if got := valueCacheSize(c.limit*mib, c.live*mib); got != c.want*mib {
			t.Errorf("with %d of %d MiB in use, the cache has %d bytes, want %d MiB", c.live, c.limit, got, c.want)
		}
	}
}
