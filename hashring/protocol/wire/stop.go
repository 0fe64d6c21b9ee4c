package wire

import "ringkv/hashring/placement"

// A Stop says that a node wants no new keys in a folder, which has grown by as much as the node's room allows. The
// node still stores such keys. It is the coordinator that refuses them, so that the outcome is known.
type Stop struct {
	Folder string // with its slash; empty for the keys outside folders, together with new top-level folders
	All    bool   // the room is used up, so all folders are stopped; Folder is empty
	Disk   bool   // the folder lacks room on the disk, and not in memory
	Locks  bool   // the folder has also used up its allowance for new keys that are locks
	// Spared says that the key in question may be created all the same: its subfolder has hardly grown, or its top-level
	// folder isn't new.
	Spared bool
}

// Growth is the part of a Condition that is about new keys.
type Growth struct {
	Memory placement.Room // what the keys take of their memory; zero if the node knows no limit
	Stops  []Stop         // some of the stopped folders
	// Deleted is the part of Memory.Used that deleted keys take.
	Deleted int64
}

const maxStops = 128 // bounds Growth.Stops

func (c *codec) stop(s *Stop) {
	c.flags(&s.All, &s.Disk, &s.Locks, &s.Spared)
	c.string(&s.Folder)
}

func (c *codec) growth(g *Growth) {
	c.int64(&g.Memory.Used)
	c.int64(&g.Memory.Free)
	list(c, &g.Stops, maxStops, errMalformed, c.stop)
}

// OnStop has the pool call note with each Response.Stop, also with those that come after their sender has got its
// quorum. note must not block.
func (p *Pool) OnStop(note func(node string, stop Stop)) { p.onStop.Store(&note) }

func (p *Pool) noteStop(reply *Reply) {
	for stop := range reply.Response.Stops() {
		if note := p.onStop.Load(); note != nil {
			(*note)(reply.Node, stop)
		}
	}
}
