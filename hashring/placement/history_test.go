package placement

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"ringkv/hashring"
	"ringkv/integration/harness/tier"
)

// A reference computes what the package should, slot by slot and generation by generation.
type reference map[string]*hashring.Ring

// identities returns the replicas of slot in g, as ids with disks.
func (rings reference) identities(t testing.TB, g Entry, slot int) []string {
	t.Helper()
	key := fmt.Sprint(g.Replicas, g.Nodes)
	if rings[key] == nil {
		var members []hashring.Member
		for _, n := range g.Nodes {
			members = append(members, hashring.Member{ID: n.ID, Weight: n.Weight, Zone: n.Zone})
		}
		ring, err := hashring.New(members, g.Replicas)
		if err != nil {
			t.Fatal(err)
		}
		rings[key] = ring
	}
	var out []string
	for _, id := range rings[key].Replicas(slot) {
		n, _ := find(g.Nodes, id)
		out = append(out, Identity(id, n.Disk))
	}
	return out
}

// history is History by its definition.
func (rings reference) history(t testing.TB, d *Document, slot int) []*ReplicaSet {
	t.Helper()
	var out []*ReplicaSet
	var before []string
	var last uint64
	for _, g := range d.generations() {
		now := rings.identities(t, g, slot)
		if !slices.Equal(now, before) || g.Generation > last+1 {
			out = append(out, &ReplicaSet{Epoch: g.Generation, Nodes: now})
		}
		before, last = now, g.Generation
	}
	return out
}

func TestReplicaSetsOfTheFirstGeneration(t *testing.T) {
	sets := chain(t, 3, "a b c").ReplicaSets()
	for slot, c := range sets {
		if c.Epoch != 0 || len(c.Nodes) != 3 {
			t.Fatalf("replica set of slot %d = %v, want three nodes since generation 0", slot, c)
		}
	}
}

func TestAReplicaSetIsAsOldAsItsListOfNodes(t *testing.T) {
	d, rings := chain(t, 3, "a b c d", "a b c d e"), reference{}
	sets := d.ReplicaSets()
	var counts [2]int
	for slot, c := range sets {
		before, now := rings.identities(t, Entry{Replicas: 3, Nodes: list("a b c d")}, slot),
			rings.identities(t, Entry{Replicas: 3, Nodes: d.Nodes}, slot)
		if slices.Equal(before, now) != (c.Epoch == 0) {
			t.Fatalf("replica set of slot %d = %v, with nodes %v before: "+
				"want generation 1 exactly if they changed", slot, c, before)
		}
		counts[c.Epoch]++
	}
	if counts[0] == 0 || counts[1] == 0 {
		t.Errorf("%d replica sets kept and %d changed, want some of both", counts[0], counts[1])
	}
}

func TestAWipedDiskIsAnotherNode(t *testing.T) {
	d := chain(t, 2, "a/1 b/1 c/1", "a/1 b/2 c/1")
	sets := d.ReplicaSets()
	for slot, c := range sets {
		if c.Has("b/2") != (c.Epoch == 1) || c.Has("b/1") {
			t.Fatalf("replica set of slot %d = %v, want epoch 1 exactly if the new b is in it",
				slot, c)
		}
	}
}

func TestAGenerationWithTheSameNodesKeepsReplicaSets(t *testing.T) {
	d := chain(t, 3, "a b c d", "a b c d e", "a b c d e", "a b c d e")
	sets := d.ReplicaSets()
	for slot, c := range sets {
		if c.Epoch > 1 {
			t.Fatalf("replica set of slot %d = %v, want generation 0 or 1", slot, c)
		}
	}
}

func TestHistoryGoesBackAndForth(t *testing.T) {
	d := chain(t, 1, "a", "b", "a")
	want := []*ReplicaSet{{0, []string{"a"}}, {1, []string{"b"}}, {2, []string{"a"}}}
	if got := d.history(7); !reflect.DeepEqual(got, want) {
		t.Errorf("History(7) = %v, want %v", got, want)
	}
}

func TestWithoutALogAReplicaSetIsAsOldAsItsDocument(t *testing.T) {
	for name, d := range map[string]*Document{
		"no log":    {Log: nil},
		"a gap":     {Log: []Entry{{Generation: 10, Replicas: 2, Nodes: list("a b")}}},
		"all but 0": {Log: []Entry{{Generation: 0, Replicas: 2, Nodes: list("a b")}}},
	} {
		d.Generation, d.Slots, d.Replicas, d.Nodes = 12, hashring.Slots, 2, list("a b")
		sets := d.ReplicaSets()
		for slot, c := range sets {
			if c.Epoch != 12 {
				t.Fatalf("%s: replica set of slot %d = %v, want generation 12", name, slot, c)
			}
		}
	}
}

func TestTrimRaisesOnlyReplicaSetsOlderThanTheLog(t *testing.T) {
	d := chain(t, 2, "a b c", "a b c d", "a b c d e", "a b c d e f")
	before := d.ReplicaSets()
	for lowest := range uint64(4) {
		after := d.Trim(lowest).ReplicaSets()
		for slot := range after {
			want := ReplicaSet{Epoch: max(lowest, before[slot].Epoch), Nodes: before[slot].Nodes}
			if !after[slot].Equal(&want) {
				t.Fatalf("trimmed to %d: replica set of slot %d = %v, want %v",
					lowest, slot, after[slot], want)
			}
		}
	}
	if len(d.Log) != 3 {
		t.Errorf("Trim changed the document it was called on: its log has %d generations, want 3",
			len(d.Log))
	}
}

func above(t testing.TB, d *Document, generation uint64) *Document {
	t.Helper()
	lifted, err := d.Above(generation)
	if err != nil {
		t.Fatal(err)
	}
	return lifted
}

// TestAboveMakesEveryReplicaSetNew: whom to ask what a slot holds is known all the same.
func TestAboveMakesEveryReplicaSetNew(t *testing.T) {
	d := chain(t, 1, "a", "b", "b")
	if above(t, d, 1) != d {
		t.Error("Above(1) of generation 2 is another document")
	}
	want := []*ReplicaSet{{0, []string{"a"}}, {1, []string{"b"}}, {8, []string{"b"}}}
	lifted := above(t, d, 7)
	if got := lifted.history(7); !reflect.DeepEqual(got, want) || d.Generation != 2 {
		t.Errorf("History(7) above generation 7 = %v, want %v; the one below is at %d, want 2",
			got, want, d.Generation)
	}
	want = append(want, &ReplicaSet{9, []string{"c"}})
	if got := next(t, lifted, list("c")).history(7); !reflect.DeepEqual(got, want) {
		t.Errorf("History(7) of the generation that follows = %v, want %v", got, want)
	}
	if got, err := d.Above(MaxGeneration); err == nil {
		t.Errorf("Above(%d) = generation %d, want an error", uint64(MaxGeneration), got.Generation)
	}
}

func TestNextBoundsTheLog(t *testing.T) {
	d := chain(t, 3, "a b c")
	for range 3 * maxLog {
		d = next(t, d, d.Nodes)
	}
	if len(d.Log) != maxLog || d.Log[0].Generation != d.Generation-1 {
		t.Errorf("the log has %d generations from %d on, want %d from %d on",
			len(d.Log), d.Log[0].Generation, maxLog, d.Generation-1)
	}
	wide := first(t, manyNodes(1500), 3)
	for range 8 {
		wide = next(t, wide, wide.Nodes)
	}
	data, err := wide.Encode()
	if err != nil {
		t.Fatal(err)
	}
	if len(wide.Log) < 2 || len(wide.Log) > 7 || len(data) > MaxBytes {
		t.Errorf("1,500 nodes: %d generations in %d bytes, want some in at most %d",
			len(wide.Log), len(data), MaxBytes)
	}
}

func TestNextRefusesWhatDoesNotFit(t *testing.T) {
	d := first(t, manyNodes(5000), 3)
	if n, err := Next(d, d.Nodes, "again"); err == nil {
		t.Errorf("Next with 10,000 nodes listed = generation %d, want an error", n.Generation)
	}
}

func TestNextCutsALongWhy(t *testing.T) {
	n, err := Next(chain(t, 3, "a"), list("a b"), strings.Repeat("ä", 5000))
	if err != nil {
		t.Fatal(err)
	}
	if len(n.Why) > maxWhy || !strings.HasPrefix(n.Why, "ää") || !strings.HasSuffix(n.Why, "ä...") {
		t.Errorf("why is %d bytes that end in %q, want at most %d and dots",
			len(n.Why), n.Why[len(n.Why)-8:], maxWhy)
	}
}

func manyNodes(n int) []Node {
	nodes := make([]Node, n)
	for i := range nodes {
		nodes[i] = Node{ID: fmt.Sprintf("node-%04d", i), Weight: 1,
			Zone: fmt.Sprintf("zone-%d", i%5), Disk: fmt.Sprintf("%016x", i)}
	}
	return nodes
}

// step returns nodes with a random change: one joins, leaves, is wiped, weighs more, or nothing
// happens.
func step(r *rand.Rand, nodes []Node) []Node {
	nodes = slices.Clone(nodes)
	i := r.IntN(len(nodes))
	switch r.IntN(5) {
	case 0:
		id := fmt.Sprintf("n%02d", r.IntN(12))
		if _, found := find(nodes, id); !found {
			nodes = append(nodes, Node{ID: id, Weight: 1, Disk: fmt.Sprint(r.IntN(3))})
		}
	case 1:
		if len(nodes) > 1 {
			nodes = slices.Delete(nodes, i, i+1)
		}
	case 2:
		nodes[i].Disk = fmt.Sprint(r.IntN(3))
	case 3:
		nodes[i].Weight = 1 + r.IntN(3)
	}
	return nodes
}

// Random chains, trimmed at random, hold what the package promises of replica sets, whether they
// are computed from the document alone or on top of an earlier one.
func TestReplicaSetsOverRandomChains(t *testing.T) {
	tier.CI(t)
	for seed := range uint64(20) {
		r, rings := rand.New(rand.NewPCG(seed, 1)), reference{}
		two := []Node{{ID: "n00", Weight: 1, Disk: "0"}, {ID: "n01", Weight: 1, Disk: "0"}}
		d := first(t, two, 1+r.IntN(3))
		prev := newTables(d, nil)
		seen := map[string][]string{} // slot and epoch of a replica set, to its nodes
		for range 15 {
			base := d
			if r.IntN(6) == 0 {
				base = d.Trim(d.Generation - min(d.Generation, uint64(r.IntN(5))))
			}
			d = next(t, base, step(r, d.Nodes))
			if r.IntN(6) == 0 {
				d = above(t, d, d.Generation+uint64(r.IntN(3)))
			}
			fresh := newTables(d, nil)
			built := newTables(d, prev)
			for slot := 0; slot < hashring.Slots; slot += 37 {
				now := fresh.replicaSet(slot)
				got := fresh.history[slot]
				if want := rings.history(t, d, slot); !reflect.DeepEqual(got, want) {
					t.Fatalf("seed %d generation %d: History(%d) = %v, want %v",
						seed, d.Generation, slot, got, want)
				}
				if !reflect.DeepEqual(built.history[slot], fresh.history[slot]) {
					t.Fatalf("seed %d generation %d: slot %d has %v on an earlier table, %v alone",
						seed, d.Generation, slot, built.history[slot], got)
				}
				if before := prev.replicaSet(slot); now.Epoch < before.Epoch {
					t.Fatalf("seed %d generation %d: slot %d went from replica set %v back to %v",
						seed, d.Generation, slot, before, now)
				}
				nodes := rings.identities(t, Entry{Replicas: d.Replicas, Nodes: d.Nodes}, slot)
				key := fmt.Sprint(slot, "@", now.Epoch)
				if was, ok := seen[key]; ok && !slices.Equal(was, nodes) {
					t.Fatalf("seed %d: replica set %s meant %v and means %v", seed, key, was, nodes)
				}
				seen[key] = nodes
			}
			if r.IntN(3) > 0 { // at times a document is missed
				prev = built
			}
		}
	}
}

func TestUnchangedReplicaSetsStayTheSamePointers(t *testing.T) {
	d := chain(t, 3, "a b c d")
	prev := newTables(d, nil)
	now := newTables(next(t, d, list("a b c d e")), prev)
	for slot := range now.history {
		c, before := now.replicaSet(slot), prev.replicaSet(slot)
		if (c == before) != (c.Epoch == 0) {
			t.Fatalf("slot %d: replica set %v, before %v: "+
				"want the same pointer exactly if nothing changed", slot, c, before)
		}
	}
}

func TestTablesOfAnotherChainAreNotReused(t *testing.T) {
	lost := newTables(chain(t, 2, "a b c", "a b d", "a b d"), nil)
	d := chain(t, 2, "a b c", "a b c e", "a b d", "a b d f")
	built := newTables(d, lost)
	fresh := newTables(d, nil)
	if !reflect.DeepEqual(built.history, fresh.history) {
		t.Error("tables built on another chain's differ from those built alone")
	}
}

// history returns the replica sets that slot has had, newest last.
func (d *Document) history(slot int) []*ReplicaSet {
	t := newTables(d, nil)
	return t.history[slot]
}
