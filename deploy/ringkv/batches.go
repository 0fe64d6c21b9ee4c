package main

import (
	"context"
	"errors"
	"iter"
	"net/http"

	"ringkv/deploy/internal/client"
)

// This file speeds up a plan that is too large to be atomic: it sends runs of small steps as one request each.

const (
	batchKeys  = 512
	batchBytes = 512 << 10 // of names, and of old and new values
	// A transaction stores each value twice, which doesn't pay for a larger step.
	maxBatchedStep = 16 << 10
)

// A batcher carries out steps in batches. A batch changes all of its keys or none. If it fails, its steps go key by key,
// which tells each key's outcome, also after a lost response.
type batcher[K any] struct {
	gateway *client.Client
	request client.OneStep // without changes
	enabled bool
	done    func(keys int) // is called after each batch that has succeeded
	unknown int            // the keys of a batch whose outcome is unknown
}

// remaining carries out what it can of the steps, and yields the others.
func (b *batcher[K]) remaining(ctx context.Context, steps iter.Seq2[*step[K], error]) iter.Seq2[*step[K], error] {
	return func(yield func(*step[K], error) bool) {
		var batch []*step[K]
		var bytes int64
		flush := func() (more bool) {
			left := b.send(ctx, batch)
			batch, bytes = nil, 0
			for _, s := range left {
				if !yield(s, nil) {
					return false
				}
			}
			return true
		}
		for s, err := range steps {
			if err != nil || !b.enabled || s.Replaces+s.Restores > maxBatchedStep {
				if !yield(s, err) {
					return
				}
				continue
			}
			batch = append(batch, s)
			bytes += int64(len(s.Key)) + s.Replaces + s.Restores
			isFull := len(batch) == batchKeys || bytes >= batchBytes
			if isFull && !flush() {
				return
			}
		}
		flush()
	}
}

// send tries a batch once, and returns the steps that are left to do.
func (b *batcher[K]) send(ctx context.Context, batch []*step[K]) []*step[K] {
	if len(batch) < 2 || ctx.Err() != nil {
		return batch
	}
	request := b.request
	request.Changes = nil
	for _, s := range batch {
		request.Changes = append(request.Changes, s.changes()...)
	}
	_, err := b.gateway.Send(context.WithoutCancel(ctx), request)
	if err == nil {
		b.done(len(batch))
		return nil
	}
	f, isRefusal := errors.AsType[*client.Failure](err)
	if !isRefusal || !f.NoEffect {
		b.unknown += len(batch)
	}
	b.enabled = isRefusal && f.Status == http.StatusPreconditionFailed // any other failure is likely to repeat
	return batch
}
