package coordinator

// This file says which values each node sends in one round of a list. All nodes that are asked send their keys and
// versions, but each value should cross the network only once, and from the nearest zone.

// A share is the values that one node sends with its keys.
type share int

const (
	noValues      share = iota
	primaryValues       // the values of the slots whose first replica the node is
	evenValues          // the values of the slots with even numbers
	oddValues           // the values of the slots with odd numbers
	heldValues          // the values of all slots that the node holds
)

// A lineup describes the nodes of a round, in the order in which they are asked.
type lineup struct {
	nodes int // how many nodes pass their checks
	// eachHoldsAll says that the cluster has no more nodes than replicas.
	eachHoldsAll bool
	// nearZone is how many of the first nodes are one zone that holds each slot once, and is nearer than the rest. It is 0
	// if there is no such zone.
	nearZone int
}

// shareOf returns what the node at a place of the lineup sends. The first place is 0. With fromAll, the values of some
// node may not arrive, so each node sends all that it has.
func shareOf(place int, of lineup, wantsValues, fromAll bool) share {
	switch {
	case !wantsValues:
		return noValues
	case fromAll || place < of.nearZone:
		return heldValues
	case of.nearZone > 0:
		return noValues
	case !of.eachHoldsAll || of.nodes < 2:
		return primaryValues
	// Two nodes are a quorum of three, so a third one may not be asked at all.
	case place == 0:
		return evenValues
	case place == 1:
		return oddValues
	}
	return noValues
}
