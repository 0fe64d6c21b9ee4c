package diagnosis

import (
	"cmp"
	"fmt"
	"slices"

	"ringkv/hashring/placement"
)

const (
	scarce = 10 // percent of a disk
	// ownShare is the part of the used space below which a node's records aren't what fills its disk.
	ownShare = 3

	// othersRoom is the advice for a disk that other files fill, where fewer keys would help little.
	othersRoom = "free some space on the disk, which other files fill, or enlarge it"
)

// adviseOnRoom adds the disks that are full or nearly so, and the moves for which they have no room. The
// controller goes by the same rule: see placement.Document.Shortfalls.
func (f *Facts) adviseOnRoom(s *Status) {
	for _, n := range s.Nodes {
		switch c := f.Copies.Conditions[n.ID]; {
		case f.failsToWrite(n.ID):
			s.add("check the free inodes (df -i), the quota and the permissions of its data directory, and the node's limits "+
				"on files. It needs no restart", "%s fails to write: %s", n.ID, printable(f.Reports[n.ID].WriteError))
		case slices.Contains(f.Copies.FullDisks, n.ID):
			s.add(f.roomAdvice(n.ID, n.ID), "%s rejects writes of new values, since its disk is full", n.ID)
			if s.Move != nil && slices.Contains(s.Move.Waiting, n.ID) {
				s.AwaitedRoom = append(s.AwaitedRoom, n.ID)
			}
		case c != nil && c.Room.Free >= c.DiskSize/100*scarce: // compaction is about to free it
		case n.Report != nil && n.Free != nil && *n.Free < n.Size/100*scarce:
			s.add(f.roomAdvice(n.ID, n.ID), "%s has only %s of its disk free", n.ID, bytes(*n.Free))
		}
	}
	for _, m := range f.View.Joining() {
		f.adviseOnRoomToJoin(s, m)
	}
	doc := f.View.Document()
	if len(doc.Nodes) <= doc.Replicas { // no other node would take over
		return
	}
	const stays = "%s stays in the placement, since its copies don't fit on the other nodes: %s"
	nodes, trouble := slices.DeleteFunc(f.View.Down(), func(n placement.RingNode) bool { return f.Copies.Answered[n.ID] }), stays
	if len(nodes) == 0 {
		largest := slices.MaxFunc(append(f.View.Nodes(), f.View.Down()...),
			func(a, b placement.RingNode) int { return cmp.Compare(a.Slots, b.Slots) })
		nodes, trouble = append(nodes, largest), "if %s fails, its copies won't fit on the other nodes: %s"
	}
	if len(doc.Nodes)-len(nodes) < doc.Replicas {
		return
	}
	rest := slices.DeleteFunc(slices.Clone(doc.Nodes), func(n placement.Node) bool {
		return slices.ContainsFunc(nodes, func(gone placement.RingNode) bool { return gone.ID == n.ID })
	})
	onDisk, inMemory := doc.Shortfalls(rest, f.rooms()), doc.Shortfalls(rest, placement.MemoryForMoves(f.memories()))
	for _, short := range slices.Concat(onDisk, inMemory) {
		s.RoomLacking += short.Bytes
	}
	for _, n := range nodes {
		if len(onDisk) > 0 {
			s.add(f.roomAdvice(onDisk[0].ID, n.ID), trouble, n.ID, lacks(onDisk))
		}
		if len(inMemory) > 0 {
			s.add(f.memoryAdvice(n.ID), trouble, n.ID, lacks(inMemory)+" of memory")
		}
	}
}

// failsToWrite reports whether a node's disk refuses writes for another cause than a lack of free bytes.
func (f *Facts) failsToWrite(id string) bool {
	r := f.Reports[id]
	return r != nil && r.WriteError != "" && r.Failure == ""
}

// roomAdvice says how a node gets more room for the keys of owner, which is that node or one that it would replace.
func (f *Facts) roomAdvice(id, owner string) string {
	if c := f.Copies.Conditions[id]; c != nil && c.Room.Used < (c.DiskSize-c.Room.Free)/ownShare {
		return othersRoom
	}
	if doc := f.View.Document(); len(doc.Nodes) < doc.Replicas { // a new node would get all keys, too
		return "enlarge the disk, or delete keys"
	}
	moreRoom := "enlarge the disk, " + f.addNodeFor(owner) + ", or delete keys"
	if r := f.Reports[id]; r != nil && r.Tombstones > r.Keys {
		return f.deletedKeysAdvice("room", "enlarge the disk, or "+f.addNodeFor(owner))
	}
	return moreRoom
}

// rooms returns what the nodes with a disk say of it, by id.
func (f *Facts) rooms() map[string]placement.Room {
	rooms := map[string]placement.Room{}
	for id, c := range f.Copies.Conditions {
		if c.DiskSize > 0 {
			rooms[id] = c.Room
		}
	}
	return rooms
}

// adviseOnRoomToJoin adds who has no room for the move by which a member would join, and notes that in its row.
func (f *Facts) adviseOnRoomToJoin(s *Status, m placement.Member) {
	doc := f.View.Document()
	nodes := slices.DeleteFunc(slices.Clone(doc.Nodes), func(n placement.Node) bool { return n.ID == m.ID })
	nodes = append(nodes, placement.Node{ID: m.ID, Weight: m.Weight, Zone: m.Zone, Disk: m.Disk})
	onDisk, inMemory := doc.Shortfalls(nodes, f.rooms()), doc.Shortfalls(nodes, placement.MemoryForMoves(f.memories()))
	switch {
	case len(onDisk) > 0:
		s.add("give it a larger disk, or a lower -weight", "%s can't join: %s", m.ID, lacks(onDisk))
	case len(inMemory) > 0:
		s.add("give it more memory, or a lower -weight", "%s can't join: %s of memory", m.ID, lacks(inMemory))
	default:
		return
	}
	for i, n := range s.Nodes {
		if n.ID == m.ID && n.State == stateJoining && n.Reason == reasonWaits {
			s.Nodes[i].Reason = "has too little room"
		}
	}
}

func lacks(lacking []placement.Shortfall) string {
	parts := make([]string, len(lacking))
	for i, short := range lacking {
		parts[i] = fmt.Sprint(short.ID, " lacks ", bytes(short.Bytes))
	}
	return names(parts)
}
