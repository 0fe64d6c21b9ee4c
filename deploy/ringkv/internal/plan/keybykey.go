package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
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
func (s *Step) weight() int64 {
	size := s.Replaces + s.Restores
	for _, c := range s.changes() {
		size += int64(len(c.Value))
	}
	return min(max(size, keyByKeyBytes/keyByKeyConcurrency), keyByKeyBytes)
}

// stepsOfPhase yields the steps that are deferred, or the others.
func (p *Plan) stepsOfPhase(deferred bool) iter.Seq2[*Step, error] {
	return func(yield func(*Step, error) bool) {
		for s, err := range p.steps.All() {
			isWanted := err != nil || (s.Deferred == deferred && s.isTodo())
			if isWanted && !yield(s, err) {
				return
			}
		}
	}
}

// eachStep calls do concurrently with the steps of a phase, until one call fails. Small steps go through a batch first,
// and do gets them in whatever state that has left them.
func (p *Plan) eachStep(ctx context.Context, deferred bool, do func(context.Context, *Step) error) error {
	group, ctx := errgroup.WithContext(ctx)
	inFlight := semaphore.NewWeighted(keyByKeyBytes)
	for steps, err := range p.inBatches(p.stepsOfPhase(deferred)) {
		weight := int64(keyByKeyBytes / batchesInFlight)
		if len(steps) == 1 {
			weight = steps[0].weight()
		}
		if err == nil && inFlight.Acquire(ctx, weight) != nil {
			err = context.Cause(ctx)
		}
		if err != nil {
			return cmp.Or(group.Wait(), err)
		}
		group.Go(func() (err error) {
			failed := false
			if len(steps) == 1 {
				err = do(ctx, steps[0])
			} else {
				p.writeBatch(ctx, steps)
				failed, err = finishBatch(ctx, group, steps, do)
			}
			if err == nil && !failed { // no further step may begin in the place of one that has failed
				inFlight.Release(weight)
			}
			return err
		})
	}
	return group.Wait()
}

// finishBatch calls do with the steps of a batch, and waits for the calls. Their errors go to group, so that they stop
// the plan at once. After that, or after Ctrl-C, it leaves out the steps that haven't begun, and returns the cause.
func finishBatch(ctx context.Context, group *errgroup.Group, steps []*Step, do func(context.Context, *Step) error) (
	failed bool, leftOut error,
) {
	var calls sync.WaitGroup
	var hasFailed atomic.Bool
	turns := make(chan struct{}, keyByKeyConcurrency/batchesInFlight)
	var undone []*Step
	for _, s := range steps {
		if s.batch.done {
			_ = do(ctx, s) // only counts the step
		} else {
			undone = append(undone, s)
		}
	}
	for _, s := range undone {
		turns <- struct{}{}
		if isStopped := ctx.Err() != nil || hasFailed.Load(); isStopped && !s.batch.isBegun() {
			leftOut = context.Cause(ctx)
			<-turns
			continue
		}
		calls.Add(1)
		group.Go(func() error {
			defer calls.Done()
			err := do(ctx, s)
			if err != nil {
				hasFailed.Store(true)
			}
			<-turns
			return err
		})
	}
	calls.Wait()
	return hasFailed.Load(), leftOut
}

// writeStep carries out what batches have left of a step. whyNot is empty if Import has left the key alone.
func (p *Plan) writeStep(ctx context.Context, s *Step) (isDone bool, whyNot string, err error) {
	if s.batch.done {
		return true, "", nil
	}
	if !s.ByImport {
		whyNot, err = p.route.writeKey(ctx, s)
		if err != nil {
			return false, "", err
		}
		if whyNot == "" || s.Delete || !p.ImportsConflicts {
			return whyNot == "", whyNot, nil
		}
	}
	isDone, err = p.Import(ctx, s)
	return isDone, "", err
}

// writeAndCount is writeStep, and adds the outcome to the counts. It is safe for concurrent use.
func (p *Plan) writeAndCount(ctx context.Context, s *Step) (whyNot string, _ error) {
	isDone, whyNot, err := p.writeStep(ctx, s)
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case errors.Is(err, client.ErrUnknown):
		p.Undo.addUnknown()
	case err != nil:
	case isDone:
		p.done++
		if s.Delete && s.Target == nil {
			p.deleted++
		}
	case whyNot != "":
		p.skipped++
	}
	return whyNot, err
}

func (p *Plan) commitKeyByKey(ctx context.Context) error {
	progress := output.Begin(ctx, output.Phase{Name: "changing keys", Total: p.todo})
	var unknown atomic.Int64 // the steps whose outcome is unknown
	write := func(ctx context.Context, s *Step) error {
		whyNot, err := p.writeAndCount(ctx, s)
		if errors.Is(err, client.ErrUnknown) {
			unknown.Add(1)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", output.Printable(s.Key), err)
		}
		progress.Add(1)
		if whyNot == "" {
			return nil
		}
		return p.printStays(s.Key, whyNot)
	}
	err := p.eachStep(ctx, false, write)
	switch {
	case err != nil || p.deferred == 0:
	case p.skipped > 0:
		err = errors.New("not all keys could go back to the source of the move, so its destination stays as it is")
		p.Resume = "If keys are in the way, delete or move them, and undo again"
	default:
		err = p.eachStep(ctx, true, write)
	}
	progress.Finish()
	if err == nil {
		return p.printOutcome(ctx)
	}
	undo := ""
	if !p.OwnOutcome {
		undo = p.UndoCommand(ctx)
	}
	if undo != "" {
		insistOnUndo(p.Console, undo)
		p.Hint("keep that line: a second run prints the undo of only its own keys")
	}
	if p.JSON {
		_ = p.PrintJSON(p.outcome(undo)) // err is the error to report
	}
	more := ""
	if n := unknown.Load(); n > 0 {
		more = fmt.Sprintf(", and perhaps up to %d more", n)
	}
	return fmt.Errorf("stopped when %d of %s were %s%s: %w. %s", p.done, output.Count(p.todo, "key"),
		p.Verb.orChange().Outcome, more, err, p.Resume)
}
