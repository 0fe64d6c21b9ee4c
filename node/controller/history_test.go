package controller

import (
	"testing"
	"time"

	"ringkv/hashring/placement"
)

func TestABackfillDelaysNoEviction(t *testing.T) {
	s := seen(t, doc(t, "a b c", "a b c d"), "b c d")
	s.progress, s.rebalanceAfter, s.down["a"] = reached(1, "b c"), time.Minute, s.now.Add(-time.Minute)
	s.progress["d"] = placement.Progress{Generation: 1, CopiesPast: true}
	if d, why := propose(s); line(d) != "2: b c d" {
		t.Errorf("propose = %s, %q, want that a is evicted", line(d), why)
	}
}

func TestALongHandoffLeavesTheBackfillItsTime(t *testing.T) {
	var p pace
	for hours, unsettled := range []int{9, 5, 0, 0} {
		s := &state{now: noon.Add(time.Duration(hours) * time.Hour)}
		p.stalled(1, nil, s.now) // a poll that the node misses
		p.stalled(1, map[string]placement.Progress{"d": {Unsettled: unsettled, Fetched: int64(hours)}}, s.now)
		if s.moved = p.moved; s.waitsForBackfills(noon) != (hours < 3) {
			t.Errorf("after %d hours, a change waits: %v", hours, hours >= 3)
		}
	}
}
