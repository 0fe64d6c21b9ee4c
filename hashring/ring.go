// Package hashring implements consistent hashing: it says which nodes store a key.
//
//	     0
//	 a .---. b        Nodes and keys are hashed onto a circle. Each node stands there at many
//	c /     \ a       points. A key belongs to the first three different nodes, clockwise.
//	 |   key→|  b     Here: a, b, c.
//	b \     / c
//	 a '---' c        When a node joins, it takes its share from its neighbours.
//	                  All other keys stay.
//
// With hash(key) % N, nearly every key moves when N changes. Example_modulo compares the two.
//
// Three rules are added to the textbook:
//   - Data moves in slots. The circle is cut into 4,096 equal arcs, and all keys of an arc start
//     their walk where the arc starts. So a lookup is a hash and an index.
//   - A full node is skipped. The limit is 5 % above the node's fair share ("Consistent Hashing
//     with Bounded Loads", Mirrokni, Thorup, Zadimoghaddam, 2016).
//   - A zone that has its part of a slot is skipped, so that no zone holds all copies.
//
// Every program that knows the same nodes computes the same ring. The package does no I/O, and
// doesn't know which nodes are alive: see membership. Requests ask placement.View, which knows
// both. Start reading at New.
package hashring

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"
)

const (
	// Slots is the number of equal arcs of the circle. It is fixed for the life of a cluster.
	Slots = 1 << slotBits

	// MaxWeight is the largest weight of a member, as Consul has it.
	MaxWeight = 65535

	pointsPerWeight = 256
	mostPoints      = 4096 // of a member
	nearby          = 4096 // points; an ordinary walk passes fewer than 100
)

// A Member is a node on the ring.
type Member struct {
	ID     string
	Weight int    // 1 to MaxWeight: a member with weight 2 stores twice as much as one with 1
	Zone   string // the copies of a slot go to different zones if possible; may be empty
}

// A Ring says which nodes store each slot. It is immutable, and safe for concurrent use.
type Ring struct {
	replicas [Slots][]string
	counts   map[string]int // slots of each member
	total    int            // the sum of counts
}

// SlotOf returns the slot of a key, from 0 to Slots-1: the top bits of its xxHash64.
func SlotOf(key string) int { return int(xxhash.Sum64String(key) >> (64 - slotBits)) }

// New returns the ring that stores each slot on as many of the members as replicas says, or on all
// of them if there are fewer. The order of members doesn't matter.
func New(members []Member, replicas int) (*Ring, error) {
	members = slices.Clone(members)
	slices.SortFunc(members, func(a, b Member) int { return strings.Compare(a.ID, b.ID) })
	if err := check(members, replicas); err != nil {
		return nil, err
	}
	copies := min(replicas, len(members))
	zones := newZones(members, copies)
	w := walker{circle: circle(members), copies: copies, zones: zones,
		room: zones.limits(members, copies)}
	r := &Ring{counts: make(map[string]int, len(members)), total: Slots * copies}
	ids, counts := make([]string, 0, r.total), make([]int, len(members))
	for slot := range Slots {
		first := len(ids)
		for _, m := range w.walk(slot) {
			ids = append(ids, members[m].ID)
			counts[m]++
		}
		r.replicas[slot] = ids[first:len(ids):len(ids)]
	}
	for i, m := range members {
		r.counts[m.ID] = counts[i]
	}
	return r, nil
}

// check says why members, sorted by ID, can't form a ring.
func check(members []Member, replicas int) error {
	if replicas < 1 {
		return fmt.Errorf("ring: replicas is %d, must be at least 1", replicas)
	}
	if len(members) > 1<<memberBits {
		return fmt.Errorf("ring: %d members, at most %d are allowed", len(members), 1<<memberBits)
	}
	for i, m := range members {
		switch {
		case m.ID == "":
			return fmt.Errorf("ring: a member has no id")
		case m.Weight < 1 || m.Weight > MaxWeight:
			return fmt.Errorf("ring: weight of %s is %d, must be 1 to %d", m.ID, m.Weight,
				MaxWeight)
		case i > 0 && members[i-1].ID == m.ID:
			return fmt.Errorf("ring: two members have the id %s: ids must be distinct", m.ID)
		}
	}
	return nil
}

// memberBits is how many low bits of a point tell whose it is: the index of a member.
const memberBits = 20

// circle returns the points of all members, clockwise. If the heaviest one would have too many, all
// have half as many, or a quarter, and so on. A member that changes this moves 2.7 times its fair
// share.
func circle(members []Member) []uint64 {
	heaviest, part := 0, 1
	for _, m := range members {
		heaviest = max(heaviest, m.Weight)
	}
	for heaviest*pointsPerWeight/part > mostPoints {
		part *= 2
	}
	var points []uint64
	var name []byte
	for i, m := range members {
		for n := range max(m.Weight*pointsPerWeight/part, 1) {
			name = strconv.AppendInt(append(append(name[:0], m.ID...), '#'), int64(n), 10)
			points = append(points, xxhash.Sum64(name)>>memberBits<<memberBits|uint64(i))
		}
	}
	slices.Sort(points)
	return points
}

// A walker finds the replicas of one slot after the other. Members are indexes here.
type walker struct {
	circle []uint64
	copies int
	zones  zones
	room   []int // how many more slots each member may store
	found  []int // the members that store the slot
}

// walk goes clockwise from the start of slot and returns the first members that have room, in zones
// that have room. If it finds too few of them nearby, it goes once more and takes full ones too.
func (w *walker) walk(slot int) []int {
	start, _ := slices.BinarySearch(w.circle, uint64(slot)<<(64-slotBits))
	w.found = w.found[:0]
	inZone, largest := make([]int, len(w.zones.members)), w.zones.largest
	visit := func(points int, full bool) {
		for i := 0; i < points && len(w.found) < w.copies; i++ {
			m := int(w.circle[(start+i)%len(w.circle)] % (1 << memberBits))
			here := &inZone[w.zones.of[m]]
			last := *here == w.zones.most-1
			if (w.room[m] <= 0 && !full) || slices.Contains(w.found, m) ||
				*here == w.zones.most || (last && largest == 0) {
				continue
			}
			w.found = append(w.found, m)
			w.room[m]--
			*here++
			if last {
				largest--
			}
		}
	}
	visit(min(nearby, len(w.circle)), false)
	visit(len(w.circle), true)
	return w.found
}

// Replicas returns the ids of the nodes that store slot. The first one clockwise is first.
// The slice is shared: don't change it.
func (r *Ring) Replicas(slot int) []string { return r.replicas[slot] }

// Owners returns the ids of the nodes that store key, as Replicas does.
func (r *Ring) Owners(key string) []string { return r.Replicas(SlotOf(key)) }

// Count returns how many slots the member called id stores.
func (r *Ring) Count(id string) int { return r.counts[id] }

// Share returns the part of all copies that the member called id stores, from 0 to 1.
func (r *Ring) Share(id string) float64 { return float64(r.counts[id]) / float64(max(1, r.total)) }
