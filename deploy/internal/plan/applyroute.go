package plan

import (
	"context"
	"errors"
	"net/http"

	"github.com/schollz/progressbar/v3"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/changeset"
)

// An applyRoute sends steps that have their new values to /apply/.
type applyRoute struct{ *Plan }

// New returns an empty plan whose steps have their new values.
func New() *Plan {
	p := &Plan{Request: client.OneStep{Path: "/apply/"}}
	p.route = applyRoute{p}
	return p
}

func (p applyRoute) tryTransaction(ctx context.Context) (obstacle, err error) {
	obstacle = p.checkFits(p.MaxBytes)
	if obstacle == nil {
		obstacle = p.try(ctx, true)
		if !isTooLarge(obstacle) {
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
	bar := output.NewProgress(int64(p.todo), nil, progressbar.OptionSetDescription("checking"))
	defer func() { _ = bar.Finish() }()
	trial, size := p.Request, int64(0)
	send := func() error {
		if len(trial.Changes) == 0 {
			return nil
		}
		_, err := p.Gateway.DryRun(ctx, trial)
		trial.Changes, size = nil, 0
		if f, failed := errors.AsType[*client.Failure](err); failed && f.Status == http.StatusForbidden && p.DryRun {
			return nil // CI may only read
		}
		return err
	}
	for s, err := range p.steps.All() {
		if err != nil {
			return err
		}
		changes, more := s.changes(), s.requestSize()
		if !atomic && (len(trial.Changes)+len(changes) > changeset.MaxKeys || size+more > maxTrial) {
			if err := send(); err != nil {
				return err
			}
		}
		if len(changes) > 0 {
			trial.Changes, size = append(trial.Changes, changes...), size+more
			_ = bar.Add(1) // fails only if the terminal is gone
		}
	}
	return send()
}

func isTooLarge(err error) bool {
	f, failed := errors.AsType[*client.Failure](err)
	return failed && f.Status == http.StatusRequestEntityTooLarge
}

// writeKey implements route. A key and its copy change in one transaction.
func (p applyRoute) writeKey(ctx context.Context, s *Step) (whyNot string, err error) {
	if p.disksFull && s.Delete && s.Target == nil {
		return p.deleteWithoutCopy(ctx, s)
	}
	outcome, err := p.Gateway.Commit(ctx, client.OneStep{Path: p.Request.Path, Changes: s.changes()})
	if len(outcome.Conflicts) > 0 {
		c := outcome.Conflicts[0]
		if whyNot = ExplainConflict(c); c.Key != s.Key {
			whyNot = output.Printable(c.Key) + ": " + whyNot
		}
	} else if err == nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.Undo.add(outcome.Version, s.changes())
	}
	return whyNot, err
}
