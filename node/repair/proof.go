package repair

import (
	"slices"
	"time"
)

// completeAsOf returns a time before which this node has every acknowledged write of a slot, zero if it knows none.
//
// An acknowledged write is on a majority. So the node has it once it has been level with so many other replicas that
// those left over are no majority: with one other of three, and with two others of five. Each comparison stands for
// the start of its round, since a write that is acknowledged during the round may come too late for it.
func (c *comparison) completeAsOf(s slot, pairs map[pair]difference) time.Time {
	times := []time.Time{c.began} // this node is level with itself
	for other := range s.others {
		times = append(times, pairs[pair{s.number, other}].same)
	}
	needed := len(s.set.Nodes) - s.mayDoubt()
	if len(times) < needed {
		return time.Time{}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[len(times)-needed]
}
