package server

import (
	"testing"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
)

// Node b wants to stop. Node a stays and is in sync, unless a case says otherwise.
func TestObstacleToStopping(t *testing.T) {
	var nodes []placement.Node
	var snap placement.Snapshot
	for _, id := range []string{"a", "b", "c"} {
		nodes = append(nodes, placement.Node{ID: id, Weight: 1, Disk: "d1"})
		snap.Members = append(snap.Members, placement.Member{Disk: "d1", Addr: id + ":1", ID: id, Weight: 1})
	}
	doc, err := placement.First(nodes, 3, "")
	if err != nil {
		t.Fatal(err)
	}
	view, err := placementtest.NewView(doc, &snap)
	if err != nil {
		t.Fatal(err)
	}
	type answers = map[string]placement.Progress
	queued := stopTurn{disk: "d1", place: 50, inSync: true}
	going, behind := stopTurn{disk: "d1", place: stoppingNow, inSync: true}, stopTurn{disk: "d1", place: 50}
	for name, c := range map[string]struct {
		turn    stopTurn
		answers answers
		want    string
	}{
		"all is well":                  {queued, answers{"c": {}}, ""},
		"a node is down":               {queued, answers{}, "c is down"},
		"it catches up":                {queued, answers{"c": {Unsettled: 1}}, "c is not in sync"},
		"it has another placement":     {queued, answers{"c": {Generation: 7}}, "c is not in sync"},
		"it sorts its keys":            {queued, answers{"c": {OutOfSync: "sorting"}}, "c is not in sync"},
		"it backfills":                 {queued, answers{"c": {CopiesPast: true}}, "c is backfilling history"},
		"it was told earlier":          {queued, answers{"c": {Stopping: 49}}, "c stops first"},
		"it was told later":            {queued, answers{"c": {Stopping: 51}}, ""},
		"a tie with a higher ID":       {queued, answers{"c": {Stopping: 50}}, ""},
		"a tie with a lower ID":        {queued, answers{"a": {Stopping: 50}, "c": {}}, "a stops first"},
		"both are about to stop":       {going, answers{"c": {Stopping: stoppingNow}}, "c stops first"},
		"it waits for this node":       {behind, answers{"c": {Stopping: 49}}, ""},
		"it has given up waiting":      {behind, answers{"c": {Stopping: stoppingNow}}, "c stops first"},
		"no node stays":                {queued, answers{"a": {Stopping: 51}}, ""},
		"this node has an unused disk": {stopTurn{disk: "d2"}, answers{}, ""},
	} {
		if _, given := c.answers["a"]; !given {
			c.answers["a"] = placement.Progress{}
		}
		c.turn.id, c.turn.stayed = "b", map[string]time.Time{}
		got, someStay := c.turn.obstacle(view, c.answers, time.Now())
		if !someStay {
			got = ""
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
