package coordinator

import (
	"context"

	"ringkv/gateway/record"
)

// A BatchWrite is the conditional write of one key in WriteBatch.
type BatchWrite struct {
	// Record is the new value, or a tombstone. It never has a Lock.
	Record record.Record
	// Expected is the version by which clients know the present value, or zero if the key must have none.
	Expected record.Version
	// KeepsType and KeepsFlags take the content type and the flags from the replaced value, if there is one.
	KeepsType, KeepsFlags bool
}

// A BatchResult is the outcome of one BatchWrite.
type BatchResult struct {
	// Version is that of the stored record, if Err is nil.
	Version record.Version
	// Err is nil, an error of Put, whose outcome may be unknown, or ErrNotBatched.
	Err error
}

// WriteBatch stores each write whose key has the expected version. It takes at most 256 writes of different keys,
// with at most record.LargeValue bytes together, and returns a result for each.
func (c *Coordinator) WriteBatch(ctx context.Context, writes []BatchWrite) []BatchResult {
	results := make([]BatchResult, len(writes))
	var recs []record.Record
	var places []int
	for i, w := range writes {
		results[i].Err = ErrNotBatched
		if w.Expected.IsZero() {
			recs, places = append(recs, w.Record), append(places, i)
		}
	}
	for i, res := range c.createBatch(ctx, recs, func(record.Version) bool { return true }) {
		results[places[i]] = res
	}
	return results
}
