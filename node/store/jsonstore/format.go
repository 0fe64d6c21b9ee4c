package jsonstore

import (
	"slices"

	"ringkv/gateway/record"
	"ringkv/node/store"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// A store writes jsonl.Format, which can be read without capability.Locks, until it has to keep a lock. Then it
// begins a segment of jsonl.LocksFormat, and all later ones have that format. Compaction never replaces the active
// segment, so its header is the durable record of the upgrade.

var _ store.Upgradable = (*Store)(nil)

// Upgraded implements store.Upgradable.
func (s *Store) Upgraded() bool { return s.format() == jsonl.LocksFormat }

// format returns the format of the active segment.
func (s *Store) format() int {
	all := s.segments.list()
	if len(all) == 0 {
		return jsonl.Format
	}
	return max(jsonl.Format, all[len(all)-1].format)
}

// formatFor returns the format of the segment that a batch has to go to.
func (s *Store) formatFor(b store.Batch) int {
	if b.Upgrade || slices.ContainsFunc(b.Records, func(r record.Record) bool { return r.Lock != nil }) {
		return jsonl.LocksFormat
	}
	return s.format()
}

// formatOf returns the earliest format that can hold all lines of these segments.
func formatOf(segs []*segment) int {
	format := jsonl.Format
	for _, seg := range segs {
		format = max(format, seg.format)
	}
	return format
}
