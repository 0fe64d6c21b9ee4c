package listmerge

import "ringkv/hashring"

// A slotCount counts for each slot how many sets have it, up to the length of the slotCount. Element i has the slots
// that more than i sets have.
type slotCount []hashring.SlotSet

func (c slotCount) add(s *hashring.SlotSet) {
	for i, word := range s {
		for n := range c {
			c[n][i], word = c[n][i]|word, c[n][i]&word
		}
	}
}

// full returns the slots whose count has reached its limit.
func (c slotCount) full() *hashring.SlotSet { return &c[len(c)-1] }
