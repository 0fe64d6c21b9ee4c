package fakeconsul

import (
	"bytes"
	"cmp"
	"strings"

	"github.com/tidwall/btree"
)

// An entry is a key, in the form in which Consul sends it. The bytes of its value are never modified.
type entry struct {
	LockIndex   uint64
	Key         string
	Flags       uint64
	Value       []byte
	Session     string `json:",omitempty"`
	CreateIndex uint64
	ModifyIndex uint64
}

// A keyStore has the keys, and the indexes that queries report. Tombstones are never collected.
type keyStore struct {
	entries    *btree.Map[string, entry]
	tombstones *btree.Map[string, uint64] // the index at which a key or a prefix was deleted
	index      uint64                     // the index of the last change of any key
}

func newKeyStore() keyStore {
	return keyStore{entries: new(btree.Map[string, entry]), tombstones: new(btree.Map[string, uint64])}
}

// clone returns a copy in constant time, for a transaction to modify.
func (s *keyStore) clone() keyStore { return keyStore{s.entries.Copy(), s.tombstones.Copy(), s.index} }

func withPrefix[V any](m *btree.Map[string, V], prefix string) (values []V) {
	m.Ascend(prefix, func(key string, value V) bool {
		if !strings.HasPrefix(key, prefix) {
			return false
		}
		values = append(values, value)
		return true
	})
	return values
}

// list returns the entries with a prefix, and the index of their last change.
func (s *keyStore) list(prefix string) (entries []entry, index uint64) {
	entries = withPrefix(s.entries, prefix)
	if prefix == "" {
		return entries, s.index
	}
	for _, e := range entries {
		index = max(index, e.ModifyIndex)
	}
	for _, deleted := range withPrefix(s.tombstones, prefix) {
		index = max(index, deleted)
	}
	return entries, cmp.Or(index, s.index)
}

// put stores e, and returns it with its indexes. A write that changes nothing moves no index.
func (s *keyStore) put(e entry, index uint64) entry {
	old, found := s.entries.Get(e.Key)
	if found && e.LockIndex == old.LockIndex && e.Flags == old.Flags && e.Session == old.Session &&
		bytes.Equal(e.Value, old.Value) {
		return old
	}
	if len(e.Value) == 0 {
		e.Value = nil
	}
	e.CreateIndex, e.ModifyIndex, s.index = cmp.Or(old.CreateIndex, index), index, index
	s.entries.Set(e.Key, e)
	return e
}

func (s *keyStore) delete(key string, index uint64) {
	if _, found := s.entries.Delete(key); found {
		s.tombstones.Set(key, index)
		s.index = index
	}
}

// deleteTree leaves one tombstone, for the prefix itself.
func (s *keyStore) deleteTree(prefix string, index uint64) {
	for _, e := range withPrefix(s.entries, prefix) {
		s.entries.Delete(e.Key)
		s.tombstones.Set(prefix, index)
		s.index = index
	}
}
