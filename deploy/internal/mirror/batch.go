package mirror

import (
	"context"
	"maps"
	"time"

	"golang.org/x/sync/semaphore"

	"ringkv/gateway/checkpoint"
)

// A batch has the changes between two states of the source, under the names that the keys have in the target. It has
// all of a transaction or nothing.
type batch struct {
	changes map[string]*change
	bytes   int  // the size of the lines that the changes came in
	isReset bool // the changes are all keys of the folder
	// usedExcludes has the prefixes of Options.Exclude that have matched a key.
	usedExcludes map[string]bool

	batchEnd
}

// A batchEnd describes the source at the end of a batch.
type batchEnd struct {
	cluster, cursor string
	time            time.Time // when the source began to read the batch
	// source is the latest one of the stream. It is nil if the gateway tells neither that nor the holders of locks.
	source *checkpoint.Source
	// noSessionKeys becomes checkpoint.Checkpoint.NoSessionKeys.
	noSessionKeys bool
}

// needsReset reports whether the copy may still have keys that end with their session, and a reset would name them.
func (e batchEnd) needsReset() bool { return e.source != nil && !e.noSessionKeys }

func newBatch() *batch { return &batch{changes: map[string]*change{}, usedExcludes: map[string]bool{}} }

// maxMergedBytes bounds the batches that become one step, so that the step stays quick.
const maxMergedBytes = 1 << 20

// merge returns the first n batches as one, for the largest n with which that is likely to fit into one step.
func merge(batches []*batch) (merged *batch, n int) {
	first := batches[0]
	keys, bytes := len(first.changes), first.bytes
	for n = 1; n < len(batches); n++ {
		next := batches[n]
		keys, bytes = keys+len(next.changes), bytes+next.bytes
		isDifference := !first.isReset && !next.isReset && next.cluster == first.cluster
		if !isDifference || keys > maxStepKeys || bytes > maxMergedBytes {
			break
		}
	}
	if n == 1 {
		return first, 1
	}
	merged = newBatch()
	for _, b := range batches[:n] {
		maps.Copy(merged.changes, b.changes)
		merged.batchEnd = b.batchEnd
	}
	return merged, n
}

// While the queue is full, the stream isn't read. The source then merges the changes by itself.
const (
	maxQueuedBatches = 1024
	maxQueuedBytes   = 16 << 20 // a larger batch is alone in the queue
)

// A queue passes batches from the goroutine that reads the source to the one that writes the target.
type queue struct {
	batches chan *batch
	room    *semaphore.Weighted // in bytes
	err     error               // is set before batches is closed
}

func newQueue() *queue {
	return &queue{batches: make(chan *batch, maxQueuedBatches), room: semaphore.NewWeighted(maxQueuedBytes)}
}

func (b *batch) weight() int64 { return int64(min(b.bytes, maxQueuedBytes)) }

// add waits until the queue has room for a batch.
func (q *queue) add(ctx context.Context, b *batch) error {
	if err := q.room.Acquire(ctx, b.weight()); err != nil {
		return err
	}
	select {
	case q.batches <- b:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// close says why no more batches come.
func (q *queue) close(err error) {
	q.err = err
	close(q.batches)
}

// takeAll waits for a batch, and returns all that are queued. Behind the last one, it returns the error of close.
func (q *queue) takeAll() ([]*batch, error) {
	first, isOpen := <-q.batches
	if !isOpen {
		return nil, q.err
	}
	all := []*batch{first}
	for range len(q.batches) {
		all = append(all, <-q.batches)
	}
	for _, b := range all {
		q.room.Release(b.weight())
	}
	return all, nil
}
