package plan

import (
	"context"
	"net/http"
	"slices"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/changeset"
)

// An applyRoute sends steps that have their new values to /apply/.
type applyRoute struct{ *Plan }

// New returns an empty plan whose steps have their new values.
func New() *Plan {
	p := &Plan{Request: client.OneStep{Path: "/apply/"}}
	p.route = applyRoute{p}
	p.mayBatch.Store(true)
	return p
}

func (p applyRoute) tryTransaction(ctx context.Context) (obstacle, err error) {
	obstacle = p.checkFits(p.MaxBytes)
	if obstacle == nil {
		obstacle = p.try(ctx, true)
		if !client.IsTooLarge(obstacle) {
			return nil, obstacle
		}
	}
	if p.todo == 1 { // it would be too large key by key, too
		return nil, obstacle
	}
	return obstacle, nil
}

func (p applyRoute) tryKeyByKey(ctx context.Context) error { return p.try(ctx, false) }

// try returns the error with which the gateway would refuse any of the steps. Unless atomic is set, it
// tries as many at a time as fit into a request.
func (p applyRoute) try(ctx context.Context, atomic bool) error {
	// JSON takes up to six times as many bytes, and nginx by default no more than 1 MiB.
	maxTrial := min(p.MaxBytes, 160<<10)
	progress := output.Begin(ctx, output.Phase{Name: "checking the plan", Total: p.todo})
	defer progress.Finish()
	trial, size := p.Request, int64(0)
	send := func() error {
		if len(trial.Changes) == 0 {
			return nil
		}
		_, err := p.Gateway.DryRun(ctx, trial)
		trial.Changes, size = nil, 0
		if client.FailureOf(err).Status == http.StatusForbidden && p.DryRun {
			return nil // CI may only read
		}
		return err
	}
	for s, err := range p.steps.All() {
		if err != nil {
			return err
		}
		if s.ByImport {
			continue
		}
		changes, more := s.changes(), s.requestSize()
		if !atomic && (len(trial.Changes)+len(changes) > changeset.MaxKeys || size+more > maxTrial) {
			if err := send(); err != nil {
				return err
			}
		}
		if len(changes) > 0 {
			trial.Changes, size = append(trial.Changes, changes...), size+more
			progress.Add(1)
		}
	}
	return send()
}

// writeKey implements route. Each request names one key, since the gateway needs a transaction for two, which stores
// the values several times. Only a plan of one step stays atomic.
func (p applyRoute) writeKey(ctx context.Context, s *Step) (whyNot string, err error) {
	if ctx.Err() != nil && !s.batch.isBegun() {
		return "", context.Cause(ctx)
	}
	if s.Target == nil || p.todo == 1 {
		outcome, err := p.sendNext(ctx, s, s.changes()...)
		return s.whyItStays(outcome), err
	}
	return p.copyOrMove(ctx, s)
}

// send commits some changes, and adds their writes to the undo command. It makes one attempt even if ctx has ended, so
// that Ctrl-C doesn't stop a step halfway.
func (p applyRoute) send(ctx context.Context, changes ...changeset.Change) (client.Outcome, error) {
	return p.complete(ctx, client.OneStep{Path: p.Request.Path, Changes: changes})
}

// sendNext is send for the next write of a step, which a batch may have made already.
func (p applyRoute) sendNext(ctx context.Context, s *Step, changes ...changeset.Change) (client.Outcome, error) {
	request := client.OneStep{Path: p.Request.Path, Changes: changes, InDoubt: s.batch.inDoubt}
	s.batch.inDoubt = false
	return p.complete(ctx, request)
}

func (p applyRoute) complete(ctx context.Context, request client.OneStep) (client.Outcome, error) {
	request.Header = p.Request.Header
	outcome, err := p.Gateway.Complete(ctx, request)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.Undo.add(outcome.Version, request.Changes)
	isDone := err == nil && len(outcome.Conflicts) == 0
	if isDone && outcome.Version.IsZero() && slices.ContainsFunc(request.Changes, func(c changeset.Change) bool { return !c.Check }) {
		p.Undo.addUnknown()
	}
	return outcome, err
}

// whyItStays explains the first conflict of a request for the step, and returns "" if there is none.
func (s *Step) whyItStays(outcome client.Outcome) string {
	if len(outcome.Conflicts) == 0 {
		return ""
	}
	c := outcome.Conflicts[0]
	if c.Key != s.Key {
		return output.Printable(c.Key) + ": " + ExplainConflict(c)
	}
	return ExplainConflict(c)
}
