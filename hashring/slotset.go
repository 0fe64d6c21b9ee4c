package hashring

import (
	"iter"
	"math/bits"
)

// A SlotSet is a bitmap of slots. The zero value is empty.
type SlotSet [Slots / 64]uint64

// Has reports whether the set contains a slot.
func (s *SlotSet) Has(slot int) bool { return s[slot/64]&(1<<(slot%64)) != 0 }

// Add adds a slot.
func (s *SlotSet) Add(slot int) { s[slot/64] |= 1 << (slot % 64) }

// Remove removes a slot.
func (s *SlotSet) Remove(slot int) { s[slot/64] &^= 1 << (slot % 64) }

// IsEmpty reports whether the set has no slot.
func (s *SlotSet) IsEmpty() bool { return *s == SlotSet{} }

// Len returns the number of slots.
func (s *SlotSet) Len() (n int) {
	for _, word := range s {
		n += bits.OnesCount64(word)
	}
	return n
}

// AddAll adds the slots of another set.
func (s *SlotSet) AddAll(other *SlotSet) {
	for i := range s {
		s[i] |= other[i]
	}
}

// RemoveAll removes the slots of another set.
func (s *SlotSet) RemoveAll(other *SlotSet) {
	for i := range s {
		s[i] &^= other[i]
	}
}

// KeepOnly removes the slots that another set lacks.
func (s *SlotSet) KeepOnly(other *SlotSet) {
	for i := range s {
		s[i] &= other[i]
	}
}

// All yields the slots in ascending order.
func (s *SlotSet) All() iter.Seq[int] { return s.flipped(0, 0) }

// Missing yields the slots that the set lacks in ascending order, beginning at from.
func (s *SlotSet) Missing(from int) iter.Seq[int] { return s.flipped(^uint64(0), from) }

// flipped yields the slots from some slot on whose bits are set after an exclusive or with mask.
func (s *SlotSet) flipped(mask uint64, from int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := from / 64; i < len(s); i++ {
			for word := s[i] ^ mask; word != 0; word &= word - 1 {
				if slot := i*64 + bits.TrailingZeros64(word); slot >= from && !yield(slot) {
					return
				}
			}
		}
	}
}
