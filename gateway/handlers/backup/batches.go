package backup

import (
	"context"
	"errors"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
)

// This file lets an import write its keys in batches: see coordinator.Coordinator.ChangeBatch. A request has one batch under
// way at a time.

const (
	// batchKeys bounds a batch by the number of keys that a request writes singly at a time. So a batch gets no further
	// past a folder's stop or a failed line than single writes do.
	batchKeys = writeConcurrency
	// bulkBatchKeys is for a restore, to which the stops of folders don't apply. Larger batches save no more CPU time, and
	// delay the clients' writes.
	bulkBatchKeys = 128
	// groupBytes ends a group of lines that are authorized together, and so bounds the bytes of a batch.
	groupBytes = 128 << 10
)

// batchSize returns how many lines of a request go into one batch.
func batchSize(ctx context.Context) int {
	if coordinator.IsBulk(ctx) {
		return bulkBatchKeys
	}
	return batchKeys
}

// writeBatch writes those lines that need no special care. It reports which lines have got their result or error.
func (b *batch) writeBatch(ctx context.Context, keys []authz.Key, lines []parsed) (isDone []bool) {
	places := make([]int, 0, len(lines)) // in lines
	batched := make([]authz.Key, 0, len(lines))
	for i := range lines {
		if b.isBatchable(&lines[i]) && !b.failed(lines[i]) {
			places = append(places, i)
			batched = append(batched, keys[i])
		}
	}
	results := make([]lineResult, len(places))
	changes := authz.Batch{
		HeadOnly: func(int) bool { return !b.overwrite && !b.compare },
		Decide: func(n int, held record.Record) *record.Record {
			line := &lines[places[n]].Record
			var writes bool
			results[n], writes = b.judge(held, *line)
			if !writes {
				return nil
			}
			return line
		},
	}
	isDone = make([]bool, len(lines))
	for n, written := range b.importer.ChangeBatch(ctx, batched, changes) {
		i := places[n]
		isDone[i] = !errors.Is(written.Err, authz.ErrNotBatched)
		if written.Err == nil {
			b.note(lines[i], results[n])
		} else if isDone[i] {
			b.fail(lines[i], written.Err)
		}
	}
	return isDone
}

// isBatchable reports whether a line is small, and its result depends only on batch.judge.
func (b *batch) isBatchable(l *parsed) bool {
	if l.superseded || len(l.Value) > coordinator.MaxBatchedValue || b.hasExpired(l.Record) {
		return false
	}
	return !b.shadowed.Has(l.Key)
}
