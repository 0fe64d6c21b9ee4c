package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/record"
)

// This file carries out a plan that isn't atomic.

const (
	// keyByKeyConcurrency is the number of writes in flight. It is high because each waits for an fsync, which
	// group commit shares among them.
	keyByKeyConcurrency = client.Concurrency
	// keyByKeyBytes limits the old and new values of the writes in flight. A larger step goes alone. Gateways and nodes
	// hold each value several times, and their limits on memory have to serve other clients too.
	keyByKeyBytes = 4 << 20
)

// weight returns the step's share of keyByKeyBytes.
func (s *step[K]) weight() int64 {
	size := s.Replaces + s.Restores
	for _, c := range s.changes() {
		size += int64(len(c.Value))
	}
	return min(max(size, keyByKeyBytes/keyByKeyConcurrency), keyByKeyBytes)
}

// stepsOfPhase yields the steps that are deferred, or the others.
func (p *plan[K]) stepsOfPhase(deferred bool) iter.Seq2[*step[K], error] {
	return func(yield func(*step[K], error) bool) {
		for s, err := range p.steps.All() {
			isWanted := err != nil || s.Deferred == deferred
			if isWanted && !yield(s, err) {
				return
			}
		}
	}
}

// eachStep calls do concurrently with the steps of a phase that the batcher leaves, until one call fails.
func (p *plan[K]) eachStep(ctx context.Context, deferred bool, b *batcher[K], do func(context.Context, *step[K]) error) error {
	group, ctx := errgroup.WithContext(ctx)
	inFlight := semaphore.NewWeighted(keyByKeyBytes)
	for s, err := range b.remaining(ctx, p.stepsOfPhase(deferred)) {
		if err == nil && inFlight.Acquire(ctx, s.weight()) != nil {
			err = context.Cause(ctx)
		}
		if err != nil {
			return cmp.Or(group.Wait(), err)
		}
		group.Go(func() error {
			err := do(ctx, s)
			if err == nil { // no further step may begin in the place of one that has failed
				inFlight.Release(s.weight())
			}
			return err
		})
	}
	return group.Wait()
}

func (p *plan[K]) commitKeyByKey(ctx context.Context) error {
	bar := output.NewProgress(int64(p.todo), nil, progressbar.OptionShowCount())
	unknown := 0 // with batcher.inDoubt, the steps whose outcome is unknown
	write := func(ctx context.Context, s *step[K]) error {
		whyNot, err := p.writeKey(ctx, s)
		p.mu.Lock()
		if s.inDoubt && err == nil {
			unknown--
		}
		switch {
		case errors.Is(err, client.ErrUnknown) && !s.inDoubt:
			unknown++
		case err != nil:
		case whyNot == "":
			p.done++
		default:
			p.skipped++
		}
		p.mu.Unlock()
		if err != nil {
			return fmt.Errorf("%s: %w", printable(s.Key), err)
		}
		_ = bar.Add(1) // fails only if the terminal is gone
		if whyNot == "" {
			return nil
		}
		return p.printStays(s.Key, whyNot)
	}
	batches := &batcher[K]{gateway: p.gateway, request: p.request, maxBytes: p.maxBatch}
	batches.done = func(batch []*step[K], version record.Version) {
		p.mu.Lock()
		p.done += len(batch)
		for _, s := range batch {
			p.undo.add(version, s.changes())
		}
		p.mu.Unlock()
		_ = bar.Add(len(batch)) // fails only if the terminal is gone
	}
	err := p.eachStep(ctx, false, batches, write)
	switch {
	case err != nil || p.deferred == 0:
	case p.skipped > 0:
		err = errors.New("not all keys could go back to the source of the move, so its destination stays as it is")
		p.resume = "If keys are in the way, delete or move them, and undo again"
	default:
		err = p.eachStep(ctx, true, batches, write)
	}
	if _ = bar.Finish(); err == nil {
		return p.printOutcome(ctx)
	}
	undo := p.undo.checked(ctx, p.gateway)
	if undo != "" {
		insistOnUndo(undo)
		hint("keep that line: a second run prints the undo of only its own keys")
	}
	if p.json {
		_ = p.printJSON(p.outcome(undo)) // err is the error to report
	}
	more := ""
	unknown += batches.inDoubt
	if unknown > 0 {
		more = fmt.Sprintf(", and perhaps up to %d more", unknown)
	}
	return fmt.Errorf("stopped when %d of %s were %s%s: %w. %s", p.done, count(p.todo, "key"),
		p.verb.orChange().outcome, more, err, p.resume)
}
