package rollout

import "math/bits"

// A KeySet has some of a plan's keys, by their positions in the order of their names: key i is bit i%8 of byte i/8.
type KeySet []byte

// Has reports whether the key at a position is in s.
func (s KeySet) Has(i int) bool { return i/8 < len(s) && s[i/8]&(1<<(i%8)) != 0 }

// Add puts the key at a position into s.
func (s *KeySet) Add(i int) {
	*s = append(*s, make(KeySet, max(0, i/8+1-len(*s)))...)
	(*s)[i/8] |= 1 << (i % 8)
}

// Union returns a new set with the keys of both.
func (s KeySet) Union(other KeySet) KeySet {
	both := make(KeySet, max(len(s), len(other)))
	copy(both, s)
	for i, b := range other {
		both[i] |= b
	}
	return both
}

// Len returns the number of keys in s.
func (s KeySet) Len() (n int) {
	for _, b := range s {
		n += bits.OnesCount8(b)
	}
	return n
}
