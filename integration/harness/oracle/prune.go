package oracle

import (
	"encoding/binary"
	"slices"
)

// This file has the two rules that prune the search of CheckLocks. Neither changes its verdict: they
// only leave out moves, and keep at least one order if there is any.

// relevantKeys returns the keys whose moves have to be tried now. This is partial-order reduction by
// stubborn sets (Valmari, 1989). Every order has the step due, and only ready steps
// come before it. Moves of other keys neither enable nor disturb a step that uses these keys,
// so they can as well come later.
//
// A semaphore needs this most: the keys of n former contenders stay as they are until a list misses them,
// instead of being freed in 2^n combinations.
func (s *orderSearch) relevantKeys(ready []*step, due *step) (keys []string) {
	relevant := func(key string) bool { return slices.Contains(keys, key) }
	for before := -1; before < len(keys); {
		before = len(keys)
		for _, st := range ready {
			if st != due && !slices.ContainsFunc(st.uses, relevant) {
				continue
			}
			needs := st.uses
			if st.reads() { // it doesn't fit, or it would be taken; one key is enough to keep it waiting
				needs = needs[s.firstMismatch(st):][:1]
			}
			for _, key := range needs {
				if !relevant(key) {
					keys = append(keys, key)
				}
			}
		}
	}
	return keys
}

// visit notes the present position, and reports whether it has to be explored. It doesn't if it was
// reached before with a subset of the unknown writes that are taken now: those never have to be taken,
// so whatever order goes on from here also goes on from there.
func (s *orderSearch) visit() bool {
	position, unknown := s.position()
	dominates := func(earlier []byte) bool {
		for i := range earlier {
			if earlier[i]&^unknown[i] != 0 {
				return false
			}
		}
		return true
	}
	if s.tried >= maxTried || slices.ContainsFunc(s.visited[position], dominates) {
		return false
	}
	s.visited[position] = append(s.visited[position], unknown)
	s.tried++
	return true
}

// position names the answered steps that are taken, and the state. unknown has a bit for each write of
// unknown outcome that is taken.
func (s *orderSearch) position() (position string, unknown []byte) {
	b, unknown := make([]byte, len(s.steps)/8+1), make([]byte, len(s.steps)/8+1)
	for i, st := range s.steps {
		switch {
		case st.taken && st.Outcome == OK:
			b[i/8] |= 1 << (i % 8)
		case st.taken:
			unknown[i/8] |= 1 << (i % 8)
		}
	}
	for _, key := range s.keys {
		id, known := s.cellIDs[s.state[key]]
		if !known {
			id = uint64(len(s.cellIDs))
			s.cellIDs[s.state[key]] = id
		}
		b = binary.AppendUvarint(b, id)
	}
	return string(b), unknown
}
