package placement

import (
	"slices"

	"ringkv/hashring"
)

// A Room is what a node says of its disk, or of its memory for keys.
type Room struct {
	Used int64 // bytes of the node's current records
	Free int64 // bytes that the node can still take; 0 if its disk is full
}

// KeyMemory returns how much of a node's memory for keys these keys take, whose names have nameBytes together. A TTL
// adds ExpiryMemory. The store's README has the measurement.
func KeyMemory(keys, nameBytes int64) int64 { return 120*keys + nameBytes*3/2 }

// ExpiryMemory returns what keys take besides KeyMemory if they have a TTL.
func ExpiryMemory(keys, nameBytes int64) int64 { return 64*keys + nameBytes }

// A Shortfall says that the slots which a node would take over don't fit on its disk.
type Shortfall struct {
	ID    string
	Bytes int64 // how much room is lacking
}

// MemoryForMoves turns the memory for keys of each node into rooms for Shortfalls. It keeps back the last sixteenth, in
// which a node may refuse to copy keys.
func MemoryForMoves(memories map[string]Room) map[string]Room {
	rooms := make(map[string]Room, len(memories))
	for id, m := range memories {
		rooms[id] = Room{Used: m.Used, Free: max(0, m.Free-(m.Used+m.Free)/16)}
	}
	return rooms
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
	nodes = sorted(nodes)
	if len(rooms) == 0 || len(nodes) == 0 || checkNodes(nodes) != nil {
		return nil
	}
	before, after := ringOf(d.Nodes, d.Replicas), ringOf(nodes, replicas)
	var sizes []float64
	for _, n := range d.Nodes {
		later, stays := find(nodes, n.ID)
		sameDisk := !stays || later.Disk == n.Disk // otherwise rooms has the room of the new disk
		if room, known := rooms[n.ID]; known && sameDisk && before.Count(n.ID) > 0 {
			sizes = append(sizes, float64(room.Used)/float64(before.Count(n.ID)))
		}
	}
	if len(sizes) == 0 {
		return nil
	}
	slices.Sort(sizes)
	slotBytes := sizes[len(sizes)/2] // the median, since a node may have yet to copy slots, or to drop them
	gains := gainedSlots(before, after)
	for _, n := range nodes {
		held, gained := before.Count(n.ID), gains[n.ID]
		if !d.Has(n.ID, n.Disk) {
			held, gained = 0, after.Count(n.ID)
		}
		room, known := rooms[n.ID]
		if !known || gained == 0 {
			continue
		}
		needs := int64(float64(held+gained) * slotBytes)
		if held > 0 { // a new node gets none: it may replace one whose disk was just as large
			needs += needs / headroomShare
		}
		if lacks := needs - room.Used - room.Free; lacks > 0 || room.Free == 0 {
			lacking = append(lacking, Shortfall{n.ID, max(lacks, 1)})
		}
	}
	return lacking
}

// gainedSlots returns how many slots each node has only in the later ring, by id.
func gainedSlots(before, after *hashring.Ring) map[string]int {
	gained := map[string]int{}
	for slot := range hashring.Slots {
		for _, id := range after.Replicas(slot) {
			if !slices.Contains(before.Replicas(slot), id) {
				gained[id]++
			}
		}
	}
	return gained
}
