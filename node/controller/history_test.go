package controller

import (
	"strings"
	"testing"
	"time"

	"ringkv/hashring/placement"
)

func TestABackfillDelaysNoEviction(t *testing.T) {
	s := seen(t, doc(t, "a b c", "a b c d"), "b c d")
	s.progress, s.rebalanceAfter, s.down["a"] = reached(1, "b c"), time.Minute, s.now.Add(-time.Minute)
	s.progress["d"] = placement.Progress{Generation: 1, CopiesPast: true}
	if d, why, _ := propose(s); line(d) != "2: b c d" {
		t.Errorf("propose = %s, %q, want that a is evicted", line(d), why)
	}
}

func TestABackfillDelaysNoJoinWhileCopiesAreMissing(t *testing.T) {
	for _, tt := range []struct{ before, placed, down, want string }{
		{"a b c", "a b d", "a", "2: a b d e"},
		{"a b c", "a b c d", "a", "nothing"}, // the eviction needs no further node
		{"b", "b d", "", "2: b d e"},
	} {
		running := strings.TrimPrefix(tt.placed, tt.down+" ")
		s := seen(t, doc(t, tt.before, tt.placed), running+" e")
		s.progress, s.changed, s.rebalanceAfter = reached(1, running), s.now, time.Hour
		s.progress["d"] = placement.Progress{Generation: 1, CopiesPast: true}
		if tt.down != "" {
			s.down[tt.down] = s.now
		}
		if d, why, _ := propose(s); line(d) != tt.want {
			t.Errorf("propose = %s, %q, want %s", line(d), why, tt.want)
		} else if d != nil && len(d.Log) != 2 {
			t.Errorf("the log has %d generations, and the backfill needs both", len(d.Log))
		}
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
