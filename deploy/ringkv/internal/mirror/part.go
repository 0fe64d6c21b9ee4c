package mirror

import (
	"context"
	"maps"
	"time"

	"golang.org/x/sync/semaphore"

	"ringkv/gateway/formats/checkpoint"
)

// A part is a piece of the source's stream, of bounded size. Its keys have the names that they have in the target. A batch
// consists of one or more parts, and has all of a transaction or nothing.
type part struct {
	changes map[string]*change
	bytes   int // the size of the lines that the changes came in
	// page, unless nil, is a range of which the changes are all keys.
	page *keyRange
	// isResent says that the page belongs to a repair.
	isResent bool
	// digest, unless nil, is what a range of the copy should have after the batch that ends here.
	digest *checkpoint.Digest
	// opensStream says that this is the first part of a stream, which has no keys.
	opensStream bool
	// usedExcludes has the prefixes of Options.Exclude that have matched a key.
	usedExcludes map[string]bool

	partEnd
}

// A keyRange has the keys behind after, up to and including upTo. An empty upTo stands for no end.
type keyRange struct{ after, upTo string }

func (r keyRange) has(key string) bool { return key > r.after && (r.upTo == "" || key <= r.upTo) }

// A partEnd describes the source at the end of a part.
type partEnd struct {
	cluster, cursor string
	bookmark        string // see bookmark.go
	endsBatch       bool
	time            time.Time         // when the source began to read the batch that ends here
	source          checkpoint.Source // the latest one of the stream
	// noSessionKeys becomes checkpoint.Checkpoint.NoSessionKeys.
	noSessionKeys bool
	// rejection is that of the streamRequest.
	rejection error
}

// needsReset reports whether the copy may still have keys that end with their session, and a reset would name them.
func (e partEnd) needsReset() bool { return !e.noSessionKeys }

func newPart() *part { return &part{changes: map[string]*change{}, usedExcludes: map[string]bool{}} }

// maxMergedBytes bounds the batches that become one step, so that the step stays quick.
const maxMergedBytes = 1 << 20

// merge returns the first n parts as one. It merges only parts that end batches, and as many as are likely to fit into one
// step.
func merge(parts []*part) (merged *part, n int) {
	first := parts[0]
	isDifference := func(p *part) bool { return p.endsBatch && p.page == nil && p.cluster == first.cluster }
	keys, bytes := len(first.changes), first.bytes
	for n = 1; n < len(parts); n++ {
		next := parts[n]
		keys, bytes = keys+len(next.changes), bytes+next.bytes
		isCompared := parts[n-1].digest != nil
		if !isDifference(first) || !isDifference(next) || isCompared || keys > maxStepKeys || bytes > maxMergedBytes {
			break
		}
	}
	if n == 1 {
		return first, 1
	}
	merged = newPart()
	for _, p := range parts[:n] {
		maps.Copy(merged.changes, p.changes)
		merged.partEnd, merged.digest = p.partEnd, p.digest
	}
	return merged, n
}

// While the queue is full, the stream isn't read. The source then merges the changes by itself.
const (
	maxQueuedParts = 1024
	maxQueuedBytes = 4 << 20 // a larger part is alone in the queue
)

// A queue passes parts from the goroutine that reads the source to the one that writes the target.
type queue struct {
	parts chan *part
	room  *semaphore.Weighted // in bytes
	err   error               // is set before parts is closed
}

func newQueue() *queue {
	return &queue{parts: make(chan *part, maxQueuedParts), room: semaphore.NewWeighted(maxQueuedBytes)}
}

func (p *part) weight() int64 { return int64(min(p.bytes+len(p.changes)*changeBytes, maxQueuedBytes)) }

// add waits until the queue has room for a part.
func (q *queue) add(ctx context.Context, p *part) error {
	if err := q.room.Acquire(ctx, p.weight()); err != nil {
		return err
	}
	select {
	case q.parts <- p:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// close says why no more parts come.
func (q *queue) close(err error) {
	q.err = err
	close(q.parts)
}

// takeAll waits for a part, and returns all that are queued. Behind the last one, it returns the error of close.
func (q *queue) takeAll() ([]*part, error) {
	first, isOpen := <-q.parts
	if !isOpen {
		return nil, q.err
	}
	defer q.room.Release(first.weight())
	return append([]*part{first}, q.takeQueued()...), nil
}

// takeQueued is takeAll without the wait.
func (q *queue) takeQueued() (all []*part) {
	for range len(q.parts) {
		all = append(all, <-q.parts)
	}
	for _, p := range all {
		q.room.Release(p.weight())
	}
	return all
}
