package merge

import (
	"slices"
	"strconv"
	"sync"

	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// Covers reports whether some nodes include a quorum of every replica set that was in force in the
// view's placement, or in an earlier one back to that generation.
func (s *Survey) Covers(generation uint64, has func(identity string) bool) bool {
	if enough, known := s.CoversByCount(generation, has); enough || !known {
		return enough
	}
	for slot := range hashring.Slots { // the missing nodes may share no slot, as in one zone
		if !s.only(slot) {
			continue
		}
		for _, set := range slices.Backward(s.View.History(slot)) {
			there := 0
			for _, identity := range set.Nodes {
				if has(identity) {
					there++
				}
			}
			if there < s.quorum(len(set.Nodes)) {
				return false
			}
			if set.Epoch <= generation {
				break
			}
		}
	}
	return true
}

// CoversByCount is Covers without a look at the slots: each placement lacks no more nodes than any
// replica set can spare. known is false if the view doesn't have all of these placements.
func (s *Survey) CoversByCount(generation uint64, has func(identity string) bool) (enough, known bool) {
	doc := s.View.Document()
	if doc.Generation < generation || doc.Generation-generation > uint64(len(doc.Log)) {
		return false, false
	}
	spares := func(nodes []placement.Node, replicas int) bool {
		n := min(replicas, len(nodes))
		spare := n - s.quorum(n)
		for _, node := range nodes {
			if !has(placement.Identity(node.ID, node.Disk)) {
				spare--
			}
		}
		return spare >= 0
	}
	enough = spares(doc.Nodes, doc.Replicas)
	for i, earlier := range doc.Log[:doc.Generation-generation] { // the latest comes first
		if earlier.Generation != doc.Generation-1-uint64(i) { // the log has a gap
			return false, false
		}
		enough = enough && spares(earlier.Nodes, earlier.Replicas)
	}
	return enough, true
}

// SomeKey returns a key of the slot.
func SomeKey(slot int) string { return someKeys()[slot] }

var someKeys = sync.OnceValue(func() *[hashring.Slots]string {
	keys := new([hashring.Slots]string)
	for i, left := 0, hashring.Slots; left > 0; i++ {
		key := strconv.Itoa(i)
		if slot := hashring.SlotOf(key); keys[slot] == "" {
			keys[slot], left = key, left-1
		}
	}
	return keys
})
