package listmerge

import (
	"slices"

	"ringkv/hashring/protocol/record"
)

// An Entry is a key as a quorum of its replicas has it. Its Version is zero if it has no value.
type Entry struct {
	Key     string
	Version record.Version // version by which clients know the value
	Record  *record.Record // includes the value; nil if that wasn't fetched, see coordinator.ReadOptions.Values

	// Stored is the version of the record on the replicas, also of a tombstone. It is above Version
	// if a value was stored again, perhaps with another expiry time.
	Stored record.Version
	// Ordered is record.Record.Ordered, also of a tombstone.
	Ordered bool
}

// Deleted reports whether the key has no value.
func (e Entry) Deleted() bool { return e.Version.IsZero() }

// EntryOf returns the Entry for a settled record. It has no Record.
func EntryOf(key string, rec *record.Record) Entry {
	e := Entry{Key: key, Stored: rec.Version,
		Ordered: rec.Lock != nil || record.IsSemaphoreKey(key)}
	if rec.Exists() {
		e.Version = rec.Known()
	}
	return e
}

// WithoutHidden removes the keys that a list of prefix leaves out: see record.Hidden.
func WithoutHidden(prefix string, keys []Entry) []Entry {
	return slices.DeleteFunc(keys, func(e Entry) bool { return record.Hidden(prefix, e.Key) })
}
