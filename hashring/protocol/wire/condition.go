package wire

import (
	"slices"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// A Condition has the facts about a node that decide whether it serves its slots, and whether it is a copy
// of them. The node measures them, and draws no conclusion.
type Condition struct {
	Room     placement.Room
	DiskSize int64         // 0 if the store has no disk, and Room.Free means nothing
	SyncTime time.Duration // duration of the last disk check, or of the one under way if that is longer
	Horizon  time.Time     // the node refuses versions that are later

	// Behind has the slots, in order, of which the node may lack writes that were acknowledged before its
	// last round of anti-entropy.
	Behind []int
	// Unreachable has the ids of the nodes that don't answer this one, sorted.
	Unreachable []string
	// Known has the identities of the nodes that this one has heard of. It refuses replica sets with others.
	// Known is left out if SlotReport.Same is set.
	Known []string
	// Growth says how much of the memory for keys is used, and which folders are stopped.
	Growth *Growth
}

// An Impediment is why a node that answers takes no new values. The zero Impediment is none.
type Impediment int

// The impediments.
const (
	DiskIsFull  Impediment = 1 + iota
	DiskIsSlow             // an fsync takes longer than a request may
	ClockIsLate            // the node finds the writer's versions too far ahead
)

// Impediment returns why the node would not store a write that is made now, and may take timeout. p answers
// ListOptions.DiskState.
func (p *SlotReport) Impediment(now time.Time, timeout time.Duration) Impediment {
	switch c := p.Condition; {
	case c != nil && now.After(c.Horizon):
		return ClockIsLate
	case c != nil && c.SyncTime >= timeout:
		return DiskIsSlow
	case p.DiskFull:
		return DiskIsFull
	}
	return 0
}

// IsBehind reports whether slot is in c.Behind. c may be nil.
func (c *Condition) IsBehind(slot int) bool {
	if c == nil {
		return false
	}
	_, found := slices.BinarySearch(c.Behind, slot)
	return found
}

// Reaches reports whether the node of this identity answers the one in condition c, which may be nil.
func (c *Condition) Reaches(identity string) bool {
	if c == nil {
		return true
	}
	_, found := slices.BinarySearch(c.Unreachable, placement.NodeID(identity))
	return !found
}

// MaxConditionNodes bounds Condition.Unreachable and Condition.Known.
const MaxConditionNodes = 2048

// condition names the fields of n.
func (c *codec) condition(n *Condition) {
	c.int64(&n.Room.Used)
	c.int64(&n.Room.Free)
	c.int64(&n.DiskSize)
	c.duration(&n.SyncTime)
	horizon := n.Horizon.UnixMicro()
	if c.int64(&horizon); c.reading {
		n.Horizon = time.UnixMicro(horizon)
	}
	list(c, &n.Behind, hashring.Slots, errMalformed, c.uint16)
	list(c, &n.Unreachable, MaxConditionNodes, errMalformed, c.string)
	list(c, &n.Known, MaxConditionNodes, errMalformed, c.string)
}
