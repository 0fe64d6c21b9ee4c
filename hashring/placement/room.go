package placement

import "slices"

// A Room is what a node says of its disk.
type Room struct {
	Used int64 // bytes of the node's current records
	Free int64 // bytes that the node can still take; 0 if its disk is full
}

// A Shortfall says that the slots which a node would take over don't fit on its disk.
type Shortfall struct {
	ID    string
	Bytes int64 // how much room is lacking
}

// headroomShare is the part of its data that a node of the placement must have room for on top of a move. It
// allows for slots of unequal size, and for the writes until somebody has seen the warning.
const headroomShare = 10

// Shortfalls returns the nodes that have no room for the move from d to a placement of these nodes, sorted by id.
// rooms is by id, and a node that isn't in it counts as having room. All slots are taken for equally large.
func (d *Document) Shortfalls(nodes []Node, rooms map[string]Room) (lacking []Shortfall) {
	return d.shortfalls(nodes, d.Replicas, rooms)
}

func (d *Document) shortfalls(nodes []Node, replicas int, rooms map[string]Room) (lacking []Shortfall) {
	next := &Document{Slots: d.Slots, Replicas: replicas, Nodes: sorted(nodes)}
	if len(rooms) == 0 || len(nodes) == 0 || checkNodes(next.Nodes) != nil {
		return nil
	}
	held, gained := map[string]int64{}, map[string]int64{}                                    // slots, by identity
	before := (&Document{Slots: d.Slots, Replicas: d.Replicas, Nodes: d.Nodes}).ReplicaSets() // the log would cost time
	for slot, set := range next.ReplicaSets() {
		for _, identity := range before[slot].Nodes {
			held[identity]++
		}
		for _, identity := range set.Nodes {
			if !before[slot].Has(identity) {
				gained[identity]++
			}
		}
	}
	var sizes []float64
	for identity, slots := range held {
		id, disk := split(identity)
		later, stays := find(next.Nodes, id)
		if room, known := rooms[id]; known && (!stays || later.Disk == disk) { // else it is the room of a new disk
			sizes = append(sizes, float64(room.Used)/float64(slots))
		}
	}
	if len(sizes) == 0 {
		return nil
	}
	slices.Sort(sizes)
	slotBytes := sizes[len(sizes)/2] // the median, since a node may have yet to copy slots, or to drop them
	for _, n := range next.Nodes {
		identity := Identity(n.ID, n.Disk)
		room, known := rooms[n.ID]
		if !known || gained[identity] == 0 {
			continue
		}
		needs := int64(float64(held[identity]+gained[identity]) * slotBytes)
		if held[identity] > 0 { // a new node gets none: it may replace one whose disk was just as large
			needs += needs / headroomShare
		}
		if lacks := needs - room.Used - room.Free; lacks > 0 || room.Free == 0 {
			lacking = append(lacking, Shortfall{n.ID, max(lacks, 1)})
		}
	}
	return lacking
}
