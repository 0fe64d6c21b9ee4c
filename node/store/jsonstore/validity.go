package jsonstore

import (
	"bytes"
	"encoding/json"
	"time"

	"ringkv/hashring"
	"ringkv/node/store"
)

// This file tells from the durable states of the slots which lines are void: no read will ever use them again. A slot
// that has moved away isn't void before it is dropped, since its former replica stands in for the new ones until then.

// A slotValidity is what the state of a slot says about the files of its history.
type slotValidity struct {
	state    []byte // the text that counts was parsed from
	counts   store.Counts
	isParsed bool
}

// parseValidity reads the members of a state that store.SlotState names.
func parseValidity(state []byte) slotValidity {
	type backfill struct {
		Made time.Time `json:"made"`
	}
	var members struct {
		Dropped time.Time `json:"dropped"`
		Copied  backfill  `json:"copied"`
		Earlier backfill  `json:"earlier_term"`
	}
	err := json.Unmarshal(state, &members)
	return slotValidity{state: state, isParsed: err == nil,
		counts: store.Counts{Dropped: members.Dropped, Copied: members.Copied.Made, CopiedEarlier: members.Earlier.Made}}
}

// A validityCache spares parsing the states again. Store.maintenance guards it.
type validityCache struct {
	slots   map[int]slotValidity
	changes int // how often the validity of a slot was found to have changed
}

func (s *Store) validityOf(slot int) slotValidity {
	state, cached := s.index.SlotState(slot), s.validity.slots[slot]
	if bytes.Equal(cached.state, state) {
		return cached
	}
	v := parseValidity(state)
	if v.counts != cached.counts || v.isParsed != cached.isParsed {
		s.validity.changes++
	}
	s.validity.slots[slot] = v
	return v
}

// A validityRevision changes whenever more lines may have become void.
type validityRevision struct {
	changes      int
	lastBackfill *time.Time
}

func (s *Store) validityRevision() validityRevision {
	lastBackfill := s.lastBackfill.Load()
	for slot := range hashring.Slots {
		s.validityOf(slot)
	}
	return validityRevision{s.validity.changes, lastBackfill}
}

// isVoid reports whether a file's lines of a slot are void. The caller holds maintenance.
func (s *Store) isVoid(src *source, slot int) bool {
	// This is read before the state, since a state names a backfill before the next one begins, or never.
	lastBackfill := s.lastBackfill.Load()
	v := s.validityOf(slot)
	if !v.isParsed || src.validFor(v.counts) {
		return false
	}
	mayBecomeValid := lastBackfill != nil && src.made.Equal(*lastBackfill) && src.made.After(v.counts.Dropped)
	return !mayBecomeValid
}

// isVoidKey is isVoid for the slot of a key.
func (s *Store) isVoidKey(src *source, key string) bool {
	return s.mayHaveVoidLines(src) && s.isVoid(src, hashring.SlotOf(key))
}

// mayHaveVoidLines is false for the node's own files since the last drop of a slot.
func (s *Store) mayHaveVoidLines(src *source) bool {
	return src.retained.IsBackfill() || src.made.Before(*s.lastSlotDrop.Load())
}
