package preflight

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/formats/capacity"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/nodeclient"
)

func TestHistoryShortfall(t *testing.T) {
	// a and b have both slots, and c and d have one each.
	replicasOf := func(slot int) []placement.Replica {
		return []placement.Replica{{ID: "a"}, {ID: "b"}, {ID: []string{"c", "d"}[slot]}}
	}
	eachSlot := capacity.HistoryBytes{Replaced: 100, Written: 50, Read: 40}
	node := func(limit, disk, retained, garbage int64) asof.Capacity {
		return asof.Capacity{Flag: "-size", LimitBytes: limit, DiskBytes: disk, RetainedBytes: retained, GarbageBytes: garbage}
	}
	appendable := func(bytes int64) asof.Capacity {
		return asof.Capacity{Flag: "-size", LimitBytes: 900, DiskBytes: -20, AppendableBytes: bytes}
	}
	withShare := func(disk, share, retained int64) asof.Capacity {
		return asof.Capacity{Flag: "-size", LimitBytes: 900, DiskBytes: disk, ShareBytes: share, RetainedBytes: retained}
	}
	type nodes = map[string]asof.Capacity
	large, small, disabled := node(900, 900, 0, 0), node(90, 900, 0, 0), asof.Capacity{Disabled: true, Flag: "-history 0"}
	for name, tt := range map[string]struct {
		reported nodes
		want     string
	}{
		"just enough":           {nodes{"a": node(290, 110, 10, 900), "b": node(230, 100, 0, 30), "c": node(100, 50, 0, 0)}, ""},
		"no node responds":      {nodes{}, ""},
		"one small, two silent": {nodes{"a": small}, ""},
		"a minority of each":    {nodes{"a": large, "b": large, "c": small, "d": disabled}, ""},
		"a majority of one":     {nodes{"a": small, "c": small, "d": large}, "the history of a and c would exceed -size by up to 110B"},
		"retained files": {nodes{"a": node(205, 900, 10, 0), "b": node(900, 103, 10, 0)},
			"the history of a would exceed -size by 5B, and the history of b would exceed the free disk space by 7B"},
		"garbage that is read": {nodes{"a": node(200, 900, 0, 900), "b": node(200, 900, 0, 30)},
			"the history of a and b would exceed -size by up to 80B"},
		"full disks": {nodes{"a": node(190, -20, 0, 0), "b": node(900, 0, 0, 0)},
			"the history of a and b would exceed the free disk space by up to 120B"},
		"no compaction starts": {nodes{"a": appendable(300), "b": appendable(300)}, ""},
		"a compaction starts": {nodes{"a": appendable(299), "b": appendable(299)},
			"the history of a and b would exceed the free disk space by up to 120B"},
		"a share of the free space": {nodes{"a": withShare(-900, 190, 0), "b": withShare(-900, 200, 10)}, ""},
		"replaced values exceed the share": {nodes{"a": withShare(-900, 189, 0), "b": withShare(-900, 190, 5)},
			"the history of a and b would exceed the free disk space by up to 5B"},
		"a small share, and enough free space": {nodes{"a": withShare(100, 20, 0), "b": withShare(100, 20, 0)}, ""},

		"no history": {nodes{"a": disabled, "b": disabled, "c": disabled}, "history is disabled on a, b and c by -history 0"},
	} {
		got := describeDeficits(historyDeficits(capacity.HistoryNeed{0: eachSlot, 1: eachSlot}, replicasOf, tt.reported))
		if got != tt.want {
			t.Errorf("%s: %q, want %q", name, got, tt.want)
		}
	}
}

func TestAShortfallNamesFewNodes(t *testing.T) {
	got := cause{flag: "-size"}.describe([]string{"a", "b", "c", "d", "e", "f", "g"}, 3<<20)
	if want := "the history of a, b, c, d, e and 2 more would exceed -size by up to 3MiB"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestBadHistoryNeedsAreRejected(t *testing.T) {
	for _, body := range []string{``, `[]`, `{"x":{}}`, `{"-1":{}}`, `{"4096":{}}`, `{"1":{"read":-1}}`,
		`{"1":{"replaced":9223372036854775807}}`} {
		if need, err := parseHistoryNeed([]byte(body)); err == nil {
			t.Errorf("%s is accepted as %v", body, need)
		}
	}
}

func TestASilentNodeIsAskedOnlyIfItDecides(t *testing.T) {
	view := placementtest.ZonedView(t, "", 3)
	for withoutHistory, wantShortfall := range map[string]bool{"": false, "c": false, "bc": true} {
		synctest.Test(t, func(t *testing.T) {
			h := History{nodeclient.Cluster{View: func() *placement.View { return view },
				Silent: func(node string) bool { return node[0] == 'c' }}}
			h.Capacity = func(_ context.Context, m placement.Member, _ time.Time) (asof.Capacity, error) {
				if h.Silent(m.ID) {
					time.Sleep(time.Second / 2) // fake time
				}
				return asof.Capacity{Disabled: strings.Contains(withoutHistory, m.ID[:1]), LimitBytes: 900, DiskBytes: 900}, nil
			}
			began := time.Now()
			shortfall, err := h.check(t.Context(), began, capacity.HistoryNeed{0: {Replaced: 100}})
			if took := time.Since(began); err != nil || shortfall != "" != wantShortfall || took > 0 != wantShortfall {
				t.Errorf("without history on %q: %q, %v after %v of fake time", withoutHistory, shortfall, err, took)
			}
		})
	}
}

func TestHalfOfTheReplicasAreNoMajority(t *testing.T) {
	replicasOf := func(int) []placement.Replica { return []placement.Replica{{ID: "a"}, {ID: "b"}} }
	if got := historyDeficits(capacity.HistoryNeed{0: {}}, replicasOf, map[string]asof.Capacity{"a": {Disabled: true}}); len(got) != 1 {
		t.Errorf("the deficits are %v, want that of a", got)
	}
}

// A node that hasn't answered counts as fitting, so a check that was cut short must not succeed.
func TestAnInterruptedHistoryCheckFails(t *testing.T) {
	view := placementtest.ZonedView(t, "", 3)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, areSilent := range []bool{false, true} {
		h := History{nodeclient.Cluster{View: func() *placement.View { return view }, Silent: func(string) bool { return areSilent },
			Capacity: func(ctx context.Context, _ placement.Member, _ time.Time) (asof.Capacity, error) {
				return asof.Capacity{}, ctx.Err()
			}}}
		if _, err := h.check(ctx, time.Time{}, capacity.HistoryNeed{0: {Replaced: 100}}); err == nil {
			t.Errorf("the check succeeds, and the nodes are silent: %t", areSilent)
		}
		h.View = func() *placement.View { return nil }
		if _, err := h.check(t.Context(), time.Time{}, capacity.HistoryNeed{0: {Replaced: 100}}); err == nil {
			t.Error("the check succeeds without a placement")
		}
	}
}

// An earlier release reports no share, and no node reports appendable bytes without since.
func TestCapacitiesThatAreNotReportedMakeNothingFit(t *testing.T) {
	if _, fits := deficitOf(asof.Capacity{LimitBytes: 900, DiskBytes: -20}, capacity.HistoryBytes{Read: 40}); fits {
		t.Error("a read of old values fits on a full disk")
	}
}
