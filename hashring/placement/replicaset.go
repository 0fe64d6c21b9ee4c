package placement

import (
	"slices"
	"strconv"
	"strings"

	"ringkv/hashring"
)

// A ReplicaSet is the nodes that store one slot. Epoch is the generation since which they do. It is
// immutable and shared; compare with Equal.
type ReplicaSet struct {
	Epoch uint64   `json:"epoch"`
	Nodes []string `json:"nodes"` // identities of nodes (see Identity) in ring order, distinct
}

// Equal reports whether c and d are the same replica set.
func (c *ReplicaSet) Equal(d *ReplicaSet) bool {
	return c == d || (c != nil && d != nil && c.Epoch == d.Epoch && slices.Equal(c.Nodes, d.Nodes))
}

// Shared interns replica sets. Thousands of slots have the same few, which then stay in the CPU's
// cache, and compare by their address. It is not safe for concurrent use.
type Shared map[string]*ReplicaSet

// Of returns the first set that it was given and that equals c, which may be nil.
func (s Shared) Of(c *ReplicaSet) *ReplicaSet {
	if c == nil {
		return nil
	}
	name := strconv.FormatUint(c.Epoch, 10) + " " + strings.Join(c.Nodes, " ")
	if known := s[name]; known.Equal(c) {
		return known
	}
	s[name] = c
	return c
}

// Has reports whether the node of this identity is one of the replicas.
func (c *ReplicaSet) Has(identity string) bool { return slices.Contains(c.Nodes, identity) }

// Identity is how replica sets name a node: its id and the random id of its disk, if known. The
// same id on another disk is another node: it has neither the data nor the promises of the first
// one.
func Identity(id, disk string) string {
	if disk == "" {
		return id
	}
	return id + "/" + disk
}

// split takes an identity apart.
func split(identity string) (id, disk string) {
	id, disk, _ = strings.Cut(identity, "/")
	return id, disk
}

// NodeID returns the id of the node of that identity, without its disk.
func NodeID(identity string) string {
	id, _ := split(identity)
	return id
}

// tables are the replica sets of all slots that follow from one document. They are immutable, and
// shared by all views of the document.
type tables struct {
	doc     *Document
	gens    []Entry         // the known generations, oldest first; the last one is doc's own
	history [][]*ReplicaSet // the replica sets of each slot, oldest first
	ring    *hashring.Ring  // the ring of the current generation
	groups  []*group
	epoch   uint64 // the latest of any replica set

	afterGap uint64 // the generation that follows the last gap in the log; 0 if there is none
}

// A group is the slots that share a replica set now.
type group struct {
	slots  []int
	places []int // the replicas, as indexes into doc.Nodes
}

// newTables computes the tables of doc. prev may be nil. With the tables of the document before,
// only new generations need a ring.
func newTables(doc *Document, prev *tables) *tables {
	t := &tables{doc: doc, gens: doc.generations(), history: make([][]*ReplicaSet, hashring.Slots)}
	for i := t.adopt(prev); i < len(t.gens); i++ {
		t.add(i)
	}
	for i := range t.gens {
		if t.followsGap(i) {
			t.afterGap = t.gens[i].Generation
		}
	}
	place := make(map[string]int, len(doc.Nodes))
	for i, n := range doc.Nodes {
		place[Identity(n.ID, n.Disk)] = i
	}
	bySet := map[*ReplicaSet]*group{}
	for slot := range t.history {
		set := t.replicaSet(slot)
		if bySet[set] == nil {
			g := new(group)
			for _, identity := range set.Nodes {
				g.places = append(g.places, place[identity])
			}
			bySet[set], t.groups, t.epoch = g, append(t.groups, g), max(t.epoch, set.Epoch)
		}
		bySet[set].slots = append(bySet[set].slots, slot)
	}
	return t
}

// generations returns those of the log and the present one, oldest first.
func (d *Document) generations() []Entry {
	gens := append([]Entry{{Generation: d.Generation, Replicas: d.Replicas, Nodes: d.Nodes}},
		d.Log...)
	slices.Reverse(gens)
	return gens
}

// adopt takes over from prev what it knows of t's generations, and returns how many of them are
// done with that. It takes nothing unless all that both know is the same.
func (t *tables) adopt(prev *tables) int {
	if prev == nil {
		return 0
	}
	oldest := t.gens[0].Generation
	from := slices.IndexFunc(prev.gens, func(e Entry) bool { return e.Generation == oldest })
	if from < 0 {
		return 0
	}
	both := prev.gens[from:]
	if len(both) > len(t.gens) || !slices.EqualFunc(both, t.gens[:len(both)], sameEntry) {
		return 0
	}
	t.ring = prev.ring
	for slot, sets := range prev.history {
		t.history[slot] = since(sets, t.gens[0].Generation)
	}
	return len(both)
}

func sameEntry(a, b Entry) bool {
	return a.Generation == b.Generation && a.Replicas == b.Replicas &&
		slices.Equal(a.Nodes, b.Nodes)
}

// since drops what a log that begins at oldest doesn't tell.
func since(sets []*ReplicaSet, oldest uint64) []*ReplicaSet {
	for len(sets) > 1 && sets[1].Epoch <= oldest {
		sets = sets[1:]
	}
	if c := sets[0]; c.Epoch < oldest {
		sets = append([]*ReplicaSet{{Epoch: oldest, Nodes: c.Nodes}}, sets[1:]...)
	}
	return slices.Clip(sets) // two successors of one document must not append into one array
}

// add appends the replica sets that are new in generation i of t.gens. After a gap in the log, all
// are new: they may have been others in between.
func (t *tables) add(i int) {
	g := t.gens[i]
	t.ring = ringOf(g.Nodes, g.Replicas)
	identity := make(map[string]string, len(g.Nodes))
	for _, n := range g.Nodes {
		identity[n.ID] = Identity(n.ID, n.Disk)
	}
	gap := t.followsGap(i)
	shared := Shared{}
	for slot, sets := range t.history {
		ids := t.ring.Replicas(slot)
		nodes := make([]string, len(ids))
		for i, id := range ids {
			nodes[i] = identity[id]
		}
		if k := len(sets); k > 0 && !gap && slices.Equal(sets[k-1].Nodes, nodes) {
			continue
		}
		t.history[slot] = append(sets, shared.Of(&ReplicaSet{Epoch: g.Generation, Nodes: nodes}))
	}
}

// followsGap reports whether the log lacks generations just before t.gens[i], and has earlier ones.
func (t *tables) followsGap(i int) bool {
	return i > 0 && t.gens[i-1].Generation+1 != t.gens[i].Generation
}

// ringOf returns the ring of a valid document's nodes.
func ringOf(nodes []Node, replicas int) *hashring.Ring {
	members := make([]hashring.Member, len(nodes))
	for i, n := range nodes {
		members[i] = hashring.Member{ID: n.ID, Weight: n.Weight, Zone: n.Zone}
	}
	ring, err := hashring.New(members, replicas)
	if err != nil {
		panic(err) // a valid document has valid members
	}
	return ring
}

func (t *tables) replicaSet(slot int) *ReplicaSet {
	sets := t.history[slot]
	return sets[len(sets)-1]
}

// ReplicaSets returns the replica set of each slot. If the log doesn't reach back to its epoch, the
// epoch is the oldest generation that the log tells without a gap. They are shared: read only.
func (d *Document) ReplicaSets() []*ReplicaSet {
	t := newTables(d, nil)
	sets := make([]*ReplicaSet, len(t.history))
	for slot := range sets {
		sets[slot] = t.replicaSet(slot)
	}
	return sets
}

// Losses says what becomes of the slots if nodes are removed by force.
type Losses struct {
	// Whole slots have enough replicas left: no acknowledged write is lost.
	Whole int `json:"whole"`
	// Short slots have too few replicas left: acknowledged writes may be lost.
	Short int `json:"short"`
	// Empty slots have no replica left: all their keys are lost.
	Empty int `json:"empty"`
}

// Losses counts what is lost if the nodes of these identities are removed by force. inSync says
// that all other nodes have all data of the present generation. Otherwise earlier generations count
// as well, and the outcome is the worst case.
func (d *Document) Losses(lost []string, inSync bool) (out Losses) {
	t := newTables(d, nil)
	gone := make(map[string]bool, len(lost)+len(d.Lost))
	for _, name := range slices.Concat(lost, d.Lost) {
		gone[name] = true
	}
	for slot := range t.history {
		sets := t.history[slot]
		if inSync {
			sets = sets[len(sets)-1:]
		}
		switch whole, copies := remaining(sets, gone); {
		case whole:
			out.Whole++
		case copies:
			out.Short++
		default:
			out.Empty++
		}
	}
	return out
}

// remaining reports whether every majority of each replica set has a node that is left (whole), and
// whether any node is left (copies).
func remaining(sets []*ReplicaSet, gone map[string]bool) (whole, copies bool) {
	whole = true
	for _, c := range sets {
		n := 0
		for _, identity := range c.Nodes {
			if !gone[identity] {
				n++
			}
		}
		whole = whole && n >= len(c.Nodes)-len(c.Nodes)/2
		copies = copies || n > 0
	}
	return whole, copies
}
