package main

import (
	"context"
	"errors"
	"iter"
	"net/http"

	"ringkv/deploy/internal/client"
	"ringkv/gateway/changeset"
	"ringkv/gateway/record"
)

// This file speeds up a plan that is too large to be atomic: it sends runs of small steps as one request each.

const (
	batchKeys  = changeset.MaxKeys / 2 // a step of a move changes two keys
	batchBytes = 512 << 10             // of names, and of old and new values
	// A transaction stores each value twice, which doesn't pay for a larger step.
	maxBatchedStep = 16 << 10
)

// A batcher carries out steps in batches. A batch changes all of its keys or none. If it fails, its steps go key by key,
// which tells each key's outcome, also after a lost response.
type batcher[K any] struct {
	gateway *client.Client
	request client.OneStep // without changes
	// maxBytes limits the size of a batch's steps together. It is zero while all steps go key by key.
	maxBytes int64
	done     func(batch []*step[K], version record.Version) // is called after each batch that has succeeded
	inDoubt  int                                            // the steps of batches whose outcome is unknown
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
			if err != nil || s.size() > min(maxBatchedStep, b.maxBytes) {
				if !yield(s, err) {
					return
				}
				continue
			}
			isFull := len(batch) == batchKeys || bytes+s.size() > b.maxBytes
			if isFull && !flush() {
				return
			}
			batch = append(batch, s)
			bytes += s.size()
		}
		flush()
	}
}

// send tries a batch, and returns the steps that are left to do.
func (b *batcher[K]) send(ctx context.Context, batch []*step[K]) []*step[K] {
	if len(batch) < 2 || ctx.Err() != nil {
		return batch
	}
	request := b.request
	request.Changes = nil
	for _, s := range batch {
		request.Changes = append(request.Changes, s.changes()...)
	}
	outcome, err := b.commit(ctx, request)
	if err == nil && len(outcome.Conflicts) == 0 {
		b.done(batch, outcome.Version)
		return nil
	}
	if errors.Is(err, client.ErrUnknown) {
		b.inDoubt += len(batch)
		for _, s := range batch {
			s.inDoubt = true
		}
	}
	f, failed := errors.AsType[*client.Failure](err)
	isConflict := err == nil || failed && f.Status == http.StatusPreconditionFailed
	if !isConflict { // any other failure is likely to repeat
		b.maxBytes = 0
	}
	return batch
}

// commit sends a request again only to learn its outcome. After a refusal, as for lack of room, single keys have the
// better chance.
func (b *batcher[K]) commit(ctx context.Context, request client.OneStep) (client.Outcome, error) {
	version, err := b.gateway.Send(context.WithoutCancel(ctx), request)
	f, failed := errors.AsType[*client.Failure](err)
	if err == nil || failed && f.NoEffect {
		return client.Outcome{Version: version}, err
	}
	request.InDoubt = true
	return b.gateway.Commit(ctx, request)
}
