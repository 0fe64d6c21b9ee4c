package replica

import (
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
)

// emptyLock is shared by all records that addMarks completes. A Lock is never changed.
var emptyLock = new(record.Lock)

// addMarks completes the head of a Marked record from memory, and reports whether it could. Otherwise the list has to read
// the record. That is also so below a recursive delete, where resolve decides what the record stands for.
func (q *listQuery) addMarks(rec *record.Record, k *store.Listed) bool {
	if !k.IsSettled || k.Lock == store.OtherLock || len(q.deleted) > 0 {
		return false
	}
	rec.Origin, rec.Derived = k.Origin, k.Derived
	if k.Lock == store.EmptyLock {
		rec.Lock = emptyLock
	}
	return true
}
