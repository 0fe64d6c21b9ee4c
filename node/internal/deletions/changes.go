package deletions

import (
	"maps"
	"slices"
	"strings"

	"ringkv/hashring/protocol/record"
)

// This file remembers which keys of a standing deletion the node has stored since the announcement. A list needs to look only
// at those, so its time doesn't grow with the deleted folder.

// maxChangedBytes bounds the names that one deletion remembers. Beyond it, lists walk the whole folder.
const maxChangedBytes = 1 << 20

// changedKeys is a set of keys that is complete, unless its map is nil.
type changedKeys struct {
	keys  map[string]struct{}
	bytes int
}

// NoteChanges has to be called before records are stored, except for the tombstones of a sweep.
func (t *Table) NoteChanges(records []record.Record) {
	if t.IsEmpty() {
		return
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, e := range t.standing {
		e.noteChanges(records)
	}
}

func (e *Entry) noteChanges(records []record.Record) {
	prefix := e.Deletion().Prefix
	e.mu.Lock()
	defer e.mu.Unlock()
	changed := &e.changed
	for i := 0; i < len(records) && changed.keys != nil; i++ {
		key := records[i].Key
		if !strings.HasPrefix(key, prefix) {
			continue
		}
		if _, isKnown := changed.keys[key]; !isKnown {
			changed.keys[strings.Clone(key)] = struct{}{}
			changed.bytes += len(key)
		}
		if changed.bytes > maxChangedBytes {
			changed.keys = nil
		}
	}
}

func (e *Entry) forgetChanges() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.changed.keys = nil
}

// Changed returns the keys with the deletion's prefix that may have been stored since this entry was made, in any order.
func (e *Entry) Changed() (keys []string, isKnown bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Collect(maps.Keys(e.changed.keys)), e.changed.keys != nil
}
