package diagnosis

import (
	"fmt"
	"maps"
	"slices"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// This file reports the nodes whose keys near the end of their memory or disk, and the folders that they have stopped.

// A StoppedFolder is a folder that takes no new keys. A Status leaves it out, since not every client may see its name.
type StoppedFolder struct {
	Folder string // with its slash; empty for the keys outside folders, together with new top-level folders
	Cause  string // such as "its growth would fill the memory of n1"
	Room   string // how to get room for it
}

// isShort reports whether a node counts the growth of folders.
func isShort(room placement.Room) bool { return room.Used > (room.Used+room.Free)/4*3 }

func percentUsed(room placement.Room) int64 { return 100 * room.Used / max(room.Used+room.Free, 1) }

// memories returns the memory for keys of the nodes that report it, by id.
func (f *Facts) memories() map[string]placement.Room {
	rooms := map[string]placement.Room{}
	for id, c := range f.Copies.Conditions {
		if c.Growth != nil && c.Growth.Memory != (placement.Room{}) {
			rooms[id] = c.Growth.Memory
		}
	}
	return rooms
}

// memoryAdvice says how nodes get more memory for the keys of these nodes.
func (f *Facts) memoryAdvice(ids ...string) string {
	if doc := f.View.Document(); len(doc.Nodes) < doc.Replicas { // a new node would get all keys, too
		return "raise the nodes' memory limit"
	}
	return "raise the nodes' memory limit, or " + f.addNodeFor(ids...)
}

// shortMemoryAdvice is memoryAdvice for nodes that are short of memory now, of which deleted keys may hold a part.
func (f *Facts) shortMemoryAdvice(ids ...string) string {
	moreRoom := f.memoryAdvice(ids...)
	if !slices.ContainsFunc(ids, f.hasManyDeletedKeys) {
		return moreRoom
	}
	return f.deletedKeysAdvice("memory", moreRoom)
}

// hasManyDeletedKeys reports whether tombstones take a noticeable part of a node's memory for keys.
func (f *Facts) hasManyDeletedKeys(id string) bool {
	const noticeableShare = 32
	growth, report := f.Copies.Conditions[id].Growth, f.Reports[id]
	return growth.Deleted > growth.Memory.Used/noticeableShare || (report != nil && report.Tombstones > report.Keys)
}

// deletedKeysAdvice says when deleted keys give their room back. They are collected only while all replicas answer.
func (f *Facts) deletedKeysAdvice(room, moreRoom string) string {
	var down []string
	for _, n := range f.View.Document().Nodes {
		if !f.Copies.Answered[n.ID] {
			down = append(down, n.ID)
		}
	}
	if len(down) == 0 {
		return fmt.Sprintf("%s. Deleted keys give their %s back within some minutes, which may be enough", moreRoom, room)
	}
	verb := "is"
	if len(down) > 1 {
		verb = "are"
	}
	return fmt.Sprintf("deleted keys keep their %s until %s %s back or removed. Until then, %s", room, names(down), verb, moreRoom)
}

// adviseOnGrowth warns of the nodes that are about to stop folders, or have stopped all.
func (f *Facts) adviseOnGrowth(s *Status) {
	const trouble = "the keys of %s take %d %% of their %s, and folders that grow are stopped from 80 %% on"
	memories := f.memories()
	for _, n := range s.Nodes {
		c := f.Copies.Conditions[n.ID]
		if c == nil || c.Growth == nil {
			continue
		}
		do := f.shortMemoryAdvice(n.ID)
		switch memory, known := memories[n.ID]; {
		case known && memory.Free <= 0:
			s.add(do, "no folder takes new keys, since the keys of %s fill their memory", n.ID)
		case known && isShort(memory):
			s.add(do, trouble, n.ID, percentUsed(memory), "memory")
		}
		if c.DiskSize > 0 && isShort(c.Room) && !slices.Contains(f.Copies.FullDisks, n.ID) {
			s.add(f.roomAdvice(n.ID, n.ID), trouble, n.ID, percentUsed(c.Room), "room on the disk")
		}
	}
}

// StoppedFolders returns the folders in which coordinators refuse new keys, in order.
func (f *Facts) StoppedFolders() (folders []StoppedFolder) {
	nodes := map[wire.Stop][]string{}
	for _, id := range slices.Sorted(maps.Keys(f.Copies.Conditions)) {
		growth := f.Copies.Conditions[id].Growth
		if growth == nil {
			continue
		}
		for _, stop := range growth.Stops {
			if !stop.All {
				what := wire.Stop{Folder: stop.Folder, Disk: stop.Disk}
				nodes[what] = append(nodes[what], id)
			}
		}
	}
	doc := f.View.Document()
	spare := (min(doc.Replicas, len(doc.Nodes)) - 1) / 2 // replicas that a write can do without
	for stop, ids := range nodes {
		const cause = "its growth would fill the %s of %s"
		switch {
		case !stop.Disk:
			folders = append(folders, StoppedFolder{stop.Folder, fmt.Sprintf(cause, "memory", names(ids)), f.shortMemoryAdvice(ids...)})
		case len(ids)+len(f.Copies.FullDisks) > spare:
			folders = append(folders, StoppedFolder{stop.Folder, fmt.Sprintf(cause, "disk", names(ids)),
				"enlarge the disks, or " + f.addNodeFor(ids...)})
		}
	}
	slices.SortFunc(folders, func(a, b StoppedFolder) int {
		return slices.Compare([]string{a.Folder, a.Cause}, []string{b.Folder, b.Cause})
	})
	return folders
}
