package controller

import (
	"strings"
	"testing"
	"time"

	"ringkv/hashring/placement"
)

func TestALeavingNodeWaitsForTheBackfillsThatNeedIt(t *testing.T) {
	for before, waits := range map[string]bool{"a b d": false, "a d e": true} {
		left, err := placement.NextLeft(doc(t, before), doc(t, "a b c").Nodes, []string{"d/1"}, "d leaves")
		if err != nil {
			t.Fatal(err)
		}
		value, err := left.Encode()
		key := &fakeKey{}
		if written, _ := key.CompareAndSet(t.Context(), value, 0); err != nil || !written {
			t.Fatalf("the placement isn't written: %v", err)
		}
		f := newFarewell(t, key, true)
		f.settle("a b c")
		if f.copies = map[string]bool{"c": true}; waits {
			f.step("handing over", "c")
			f.wantDetail("backfill history from this one")
			f.copies = nil
		}
		f.step("left")
	}
}

func TestARebootDuringABackfillEvictsNobody(t *testing.T) {
	for _, tt := range []struct {
		name, before string
		down         time.Duration
		want, why    string
	}{
		{"after a join", "a b c", 9 * time.Minute, "nothing", "backfill history: d"},
		{"not for ever", "a b c", 10 * time.Minute, "2: b c d", "a down for too long"},
		{"after an eviction", "a b c d e", time.Minute, "2: b c d", "a down for too long"},
	} {
		s := seen(t, doc(t, tt.before, "a b c d"), "b c d")
		s.progress, s.rebalanceAfter, s.down["a"] = reached(1, "b c"), time.Minute, s.now.Add(-tt.down)
		s.progress["d"] = placement.Progress{Generation: 1, CopiesPast: true}
		if d, why := propose(s); line(d) != tt.want || !strings.Contains(why, tt.why) {
			t.Errorf("%s: propose = %s, %q, want %s, %q", tt.name, line(d), why, tt.want, tt.why)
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
