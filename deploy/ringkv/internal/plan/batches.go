package plan

import (
	"cmp"
	"context"
	"iter"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/gateway/formats/changeset"
	"ringkv/hashring/protocol/record"
)

// This file is a shortcut for large plans that go key by key. A batch only shares requests: each key keeps its own
// condition, and stores what a write of its own would. Whatever a batch leaves undone, for any reason, goes to
// route.writeKey, which continues where the batch has stopped.

const (
	// batchesInFlight is low because a batch holds a node's committer, for which other clients' writes wait.
	batchesInFlight = 2
	// maxBatchedStep bounds the old and new values of a step in a batch. For larger ones, the requests are a small part
	// of the cost.
	maxBatchedStep = 16 << 10
	// maxBatchBytes bounds those values for a whole batch. Even in JSON, that is within nginx's default limit of 1 MiB.
	maxBatchBytes = 128 << 10
)

// A batchState says how far batches have got with a step.
type batchState struct {
	done    bool
	stage   moveStage      // the next request of a step with a Target
	copied  record.Version // the version of the copy, if a batch has written that
	inDoubt bool           // a batch may have made the step's next write
}

// isBegun reports whether a batch may have written for the step. It must then be finished even after Ctrl-C or a
// failure, or the counts and the undo command would miss that write, and a move would stop halfway.
func (b batchState) isBegun() bool { return b.inDoubt || b.stage > writingCopy }

// batchedSize returns the step's share of maxBatchBytes.
func (s *Step) batchedSize() int64 { return s.Replaces + s.Restores + s.requestSize() }

// usesBatches reports whether the plan has more steps than go at a time anyway, and nothing rules batches out.
func (p *Plan) usesBatches() bool {
	return p.mayBatch.Load() && p.todo > keyByKeyConcurrency
}

// inBatches groups steps. A group of one step is no batch.
func (p *Plan) inBatches(steps iter.Seq2[*Step, error]) iter.Seq2[[]*Step, error] {
	maxBytes := min(cmp.Or(p.MaxBytes, maxBatchBytes), maxBatchBytes)
	return func(yield func([]*Step, error) bool) {
		var batch []*Step
		var size int64
		for s, err := range steps {
			if err != nil {
				yield(nil, err)
				return
			}
			more := s.batchedSize()
			if !p.usesBatches() || more > maxBatchedStep || s.ByImport {
				if !yield([]*Step{s}, nil) {
					return
				}
				continue
			}
			isFull := len(batch) == changeset.MaxBatchKeys || (len(batch) > 0 && size+more > maxBytes)
			if isFull {
				if !yield(batch, nil) {
					return
				}
				batch, size = nil, 0
			}
			batch, size = append(batch, s), size+more
		}
		if len(batch) > 0 {
			yield(batch, nil)
		}
	}
}

// writeBatch carries out as much of some steps as batches can, and notes that in their batchState.
func (p *Plan) writeBatch(ctx context.Context, steps []*Step) {
	var plain, copies []*Step
	for _, s := range steps {
		if s.Target == nil {
			plain = append(plain, s)
		} else {
			copies = append(copies, s)
		}
	}
	p.sendBatch(ctx, plain, func(s *Step) changeset.Change { return s.Change },
		func(s *Step, _ record.Version) { s.batch.done = true })
	p.copyOrMoveBatch(ctx, copies)
}

// sendBatch sends one change for each step, and adds the writes to the undo command. It returns the steps whose change
// has succeeded, and calls advance with each of them and the version of its write.
func (p *Plan) sendBatch(ctx context.Context, steps []*Step, changeOf func(*Step) changeset.Change,
	advance func(*Step, record.Version)) (succeeded []*Step) {
	if len(steps) == 0 || !p.mayBatch.Load() {
		return nil
	}
	request := client.OneStep{Path: p.Request.Path, Query: p.Request.Query, Header: p.Request.Header,
		Changes: make([]changeset.Change, len(steps))}
	for i, s := range steps {
		request.Changes[i] = changeOf(s)
	}
	results, refused := p.Gateway.SendBatch(ctx, request)
	if refused {
		p.mayBatch.Store(false)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, s := range steps {
		s.batch.inDoubt = results[i].Unknown
		if results[i].Done {
			p.Undo.add(results[i].Version, request.Changes[i:i+1])
			advance(s, results[i].Version)
			succeeded = append(succeeded, s)
		}
	}
	return succeeded
}
