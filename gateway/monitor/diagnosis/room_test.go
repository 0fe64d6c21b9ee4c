package diagnosis

import (
	"fmt"
	"strings"
	"testing"

	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/wire"
)

// growing returns the facts of a cluster that more nodes want to join. All disks have 100 GiB, of which the nodes of the
// placement use one.
func growing(t testing.TB, nodes, joining int) Facts {
	placed := placementtest.ZonedView(t, "", nodes)
	members := placementtest.ZonedView(t, "", nodes+joining).Members()
	f := Facts{View: placed.Next(placed.Document(), &placement.Snapshot{Members: members})}
	f.Copies.Answered, f.Copies.Conditions = map[string]bool{}, map[string]*wire.Condition{}
	for _, m := range members {
		room := placement.Room{Free: 100 << 30}
		if placed.Document().Has(m.ID, m.Disk) {
			room = placement.Room{Used: 1 << 30, Free: 99 << 30}
		}
		f.Copies.Answered[m.ID], f.Copies.Conditions[m.ID] = true, &wire.Condition{DiskSize: 100 << 30, Room: room}
	}
	return f
}

func TestStatusNamesTheJoiningNodeThatLacksRoom(t *testing.T) {
	f := growing(t, 6, 2)
	f.Copies.Conditions["a006"].Room.Free = 100 << 20
	s := Judge(f)
	for _, n := range s.Nodes {
		if want := map[string]string{"a006": "has too little room", "b007": reasonWaits}[n.ID]; n.Reason != want {
			t.Errorf("the note of %s is %q, want %q", n.ID, n.Reason, want)
		}
	}
	if todo := fmt.Sprint(s.Todo); !strings.Contains(todo, "a006 can't join: a006 lacks") || strings.Contains(todo, "b007") {
		t.Errorf("the advice is %s", todo)
	}
}

func BenchmarkStatusWhileTenNodesWait(b *testing.B) {
	for _, nodes := range []int{12, 30, 100} {
		b.Run(fmt.Sprint(nodes), func(b *testing.B) {
			for f := growing(b, nodes, 10); b.Loop(); {
				Judge(f)
			}
		})
	}
}
