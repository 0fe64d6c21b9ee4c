package listmerge

import (
	"iter"
	"math/bits"

	"ringkv/hashring"
)

// A slotSet is a bitmap of slots. With it, a node's answer counts for all its slots in a few dozen steps.
type slotSet [hashring.Slots / 64]uint64

func (s *slotSet) has(slot int) bool { return s[slot/64]&(1<<(slot%64)) != 0 }

func (s *slotSet) add(slot int) { s[slot/64] |= 1 << (slot % 64) }

func (s *slotSet) remove(slot int) { s[slot/64] &^= 1 << (slot % 64) }

// missing yields the slots that s lacks in ascending order, beginning at from.
func (s *slotSet) missing(from int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := from / 64; i < len(s); i++ {
			for word := ^s[i]; word != 0; word &= word - 1 {
				if slot := i*64 + bits.TrailingZeros64(word); slot >= from && !yield(slot) {
					return
				}
			}
		}
	}
}

// A slotCount counts for each slot how many sets have it, up to the length of the slotCount. Element i has the slots
// that more than i sets have.
type slotCount []slotSet

func (c slotCount) add(s *slotSet) {
	for i, word := range s {
		for n := range c {
			c[n][i], word = c[n][i]|word, c[n][i]&word
		}
	}
}

// full returns the slots whose count has reached its limit.
func (c slotCount) full() *slotSet { return &c[len(c)-1] }
