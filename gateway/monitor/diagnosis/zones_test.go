package diagnosis

import (
	"fmt"
	"strings"
	"testing"

	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/wire"
)

// inZones returns the facts of a cluster with a node n1, n2 and so on for each letter, which is its zone. A dash is a
// node without a zone. All nodes have plenty of room.
func inZones(t *testing.T, zones string, replicas int) Facts {
	t.Helper()
	var f Facts
	f.Copies.Answered, f.Copies.Conditions = map[string]bool{}, map[string]*wire.Condition{}
	var nodes []placement.Node
	snap := new(placement.Snapshot)
	for i, letter := range zones {
		id, zone := fmt.Sprint("n", i+1), strings.Trim(string(letter), "-")
		nodes = append(nodes, placement.Node{ID: id, Zone: zone, Weight: 1})
		snap.Members = append(snap.Members, placement.Member{ID: id, Zone: zone, Weight: 1, Addr: id + ":1"})
		room := placement.Room{Used: 1 << 30, Free: 99 << 30}
		f.Copies.Answered[id] = true
		f.Copies.Conditions[id] = &wire.Condition{DiskSize: 100 << 30, Room: room, Growth: &wire.Growth{Memory: room}}
	}
	doc, err := placement.First(nodes, replicas, "test")
	if err != nil {
		t.Fatal(err)
	}
	if f.View, err = placementtest.NewView(doc, snap); err != nil {
		t.Fatal(err)
	}
	return f
}

func TestStatusNamesTheZoneThatNeedsANode(t *testing.T) {
	short := placement.Room{Used: 90 << 30, Free: 10 << 30}
	for zones, want := range map[string]string{
		"abc":     "add a node in zone b",
		"abca":    "add a node in zone b",
		"aba":     "add a node in zone b",
		"abcdaaa": "add a node in zone b",
		"abcd":    "add a node", // a node in any zone takes keys from n2
		"aaa":     "add a node",
		"---":     "add a node",
	} {
		f := inZones(t, zones, 3)
		f.Copies.Conditions["n2"].Room, f.Copies.Conditions["n2"].Growth.Memory = short, short
		todo := fmt.Sprint(Judge(f).Todo)
		for _, advice := range []string{"enlarge the disk, " + want + ", or delete keys", "limit, or " + want + "}"} {
			if !strings.Contains(todo, advice) {
				t.Errorf("in the zones %s, the advice is %s, want %q", zones, todo, advice)
			}
		}
		if _, zone, named := strings.Cut(want, " in zone "); named {
			before, after := slotsOfN2(f), slotsOfN2(inZones(t, zones+zone, 3))
			if elsewhere := slotsOfN2(inZones(t, zones+"a", 3)); after >= before || after >= elsewhere {
				t.Errorf("in the zones %s, n2 has %d slots, %d after the advice, and %d with a further node in zone a",
					zones, before, after, elsewhere)
			}
		}
	}
}

func slotsOfN2(f Facts) int { return f.View.Nodes()[1].Slots }

func TestAStoppedFolderNamesTheZonesThatNeedNodes(t *testing.T) {
	for _, disk := range []bool{false, true} {
		f := inZones(t, "abca", 3)
		for _, id := range []string{"n2", "n3"} {
			f.Copies.Conditions[id].Growth.Stops = []wire.Stop{{Folder: "junk/", Disk: disk}}
		}
		if got := f.StoppedFolders(); len(got) != 1 || !strings.HasSuffix(got[0].Room, "add a node in each of the zones b, c") {
			t.Errorf("the stopped folders are %v", got)
		}
	}
}

func TestAReplacementBelongsInTheZoneOfTheNodeThatMayFail(t *testing.T) {
	f := inZones(t, "abca", 3)
	for id, used := range map[string]int64{"n1": 40, "n2": 80, "n3": 80, "n4": 40} {
		f.Copies.Conditions[id].Room = placement.Room{Used: used << 30, Free: used << 29}
	}
	for _, todo := range Judge(f).Todo {
		if strings.HasPrefix(todo.Trouble, "if n2 fails") && strings.Contains(todo.Do, "add a node in zone b") {
			return
		}
	}
	t.Errorf("the advice is %v", Judge(f).Todo)
}

func TestStatusWarnsOfAZoneWithAQuorum(t *testing.T) {
	for _, tt := range []struct {
		zones    string
		replicas int
		want     string
	}{
		{"aab", 3, "n1, n2 share zone a"},
		{"abab", 3, "n1, n3 share zone a; n2, n4 share zone b"},
		{"aaabc", 5, "n1, n2, n3 share zone a"},
		{"aabbc", 5, ""},
		{"abc", 3, ""},
		{"abca", 3, ""},
		{"aaa", 3, ""},
		{"---", 3, ""},
		{"a--", 3, ""},
		{"aab", 1, ""},
		{"aab", 5, ""},
	} {
		var warnings []string
		for _, todo := range Judge(inZones(t, tt.zones, tt.replicas)).Todo {
			if nodes, found := strings.CutSuffix(todo.Trouble, ", so keys lose their quorum if that zone fails"); found {
				warnings = append(warnings, nodes)
			}
		}
		if got := strings.Join(warnings, "; "); got != tt.want {
			t.Errorf("%d replicas in the zones %s: the warnings are %q, want %q", tt.replicas, tt.zones, got, tt.want)
		}
	}
}
