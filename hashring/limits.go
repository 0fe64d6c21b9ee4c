package hashring

import "sort"

// limitPercent is how much a node may store, in percent of its fair share. A lower limit spreads
// the data more evenly. A higher one moves less data when a node joins.
const limitPercent = 105

// zones spread the copies of each slot: over different zones if there are enough, and otherwise as
// evenly as the zones have members. Example: with 5 copies, three zones store 2, 2 and 1.
type zones struct {
	of      []int   // the zone of each member
	members [][]int // the members of each zone
	most    int     // the most copies of a slot that one zone may store
	largest int     // how many zones may store so many; the others store one less
}

func newZones(members []Member, copies int) zones {
	z := zones{of: make([]int, len(members))}
	numbers := make(map[string]int)
	for i, m := range members {
		n, ok := numbers[m.Zone]
		if !ok {
			n = len(numbers)
			numbers[m.Zone] = n
			z.members = append(z.members, nil)
		}
		z.of[i] = n
		z.members[n] = append(z.members[n], i)
	}
	for placed := 0; placed < copies; {
		z.most++
		z.largest = copies - placed
		placed = 0
		for _, in := range z.members {
			placed += min(z.most, len(in))
		}
	}
	return z
}

// unit is one slot, so that a share can be a part of a slot. Shares are integers because processors
// round floating point differently, and all programs must compute the same ring.
const unit = 1 << 16

// limits returns how many slots each member may store. Its fair share follows from its weight, but
// no member stores a slot twice, and each zone stores its copies. The others share the rest.
//
// All shares rise with one level, as water does in vessels of different sizes, until the slots are
// handed out. Then each zone levels its own share between its members.
func (z *zones) limits(members []Member, copies int) []int {
	share := func(m int, level int64) int64 {
		return min(Slots*unit, level*int64(members[m].Weight))
	}
	sum := func(in []int, level int64) (slots int64) {
		for _, m := range in {
			slots += share(m, level)
		}
		return slots
	}
	zone := func(in []int, level int64) int64 {
		least, most := min(z.most-1, len(in)), min(z.most, len(in))
		return min(max(sum(in, level), int64(least)*Slots*unit), int64(most)*Slots*unit)
	}
	level := rise(int64(copies)*Slots*unit, func(level int64) (slots int64) {
		for _, in := range z.members {
			slots += zone(in, level)
		}
		return slots
	})
	limits := make([]int, len(members))
	for _, in := range z.members {
		level := rise(zone(in, level), func(level int64) int64 { return sum(in, level) })
		for _, m := range in {
			limits[m] = int(min(Slots, (share(m, level)*limitPercent+100*unit-1)/(100*unit)))
		}
	}
	return limits
}

// rise returns the lowest level at which stored reaches slots.
func rise(slots int64, stored func(level int64) int64) int64 {
	enough := func(level int) bool { return stored(int64(level)) >= slots }
	return int64(sort.Search(Slots*unit, enough))
}
