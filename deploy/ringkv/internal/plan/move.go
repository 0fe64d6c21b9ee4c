package plan

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/changeset"
	"ringkv/hashring/protocol/record"
)

// This file copies or moves a key without a transaction:
//
//	check the source ──► write the copy ──► delete the source ──► if that has changed meanwhile, revert the copy
//	                                                 └──────────► if the copy is gone by now, restore the source
//
// Each write has the version of its key as a condition. A move that is killed may leave the value in both places, and
// never in neither. The next run finds the copy, and only deletes the source. So a source that is gone counts as moved:
// such a run may have deleted it, and relies on the copy.
//
// A move in the opposite direction also takes the two equal keys for a source and its copy, and deletes the other one.
// Whichever move deletes last sees that its copy is gone. Only a transaction for each key would close the moment in between.

// A moveStage is one of those requests.
type moveStage int

const (
	checkingSource moveStage = iota
	writingCopy
	deletingSource
	checkingCopy
)

// copyOrMoveBatch is copyOrMove for many steps, with one batch for each stage. A step drops out at the first stage that
// doesn't simply succeed.
func (p *Plan) copyOrMoveBatch(ctx context.Context, steps []*Step) {
	steps = p.sendBatch(ctx, steps,
		func(s *Step) changeset.Change { return changeset.Change{Key: s.Key, Version: s.Version, Check: true} },
		func(s *Step, _ record.Version) { s.batch.stage = writingCopy })
	steps = p.sendBatch(ctx, steps,
		func(s *Step) changeset.Change { return *s.Target },
		func(s *Step, copied record.Version) {
			s.batch.stage, s.batch.copied, s.batch.done = deletingSource, copied, !s.Delete
		})
	steps = p.sendBatch(ctx, slices.DeleteFunc(steps, func(s *Step) bool { return s.batch.done }),
		func(s *Step) changeset.Change { return s.Change },
		func(s *Step, _ record.Version) { s.batch.stage = checkingCopy })
	p.sendBatch(ctx, steps,
		func(s *Step) changeset.Change {
			return changeset.Change{Key: s.Target.Key, Version: cmp.Or(s.batch.copied, s.Target.Version), Check: true}
		},
		func(s *Step, _ record.Version) { s.batch.done = true })
}

// copyOrMove is writeKey for a step with a Target.
func (p applyRoute) copyOrMove(ctx context.Context, s *Step) (whyNot string, err error) {
	switch {
	case !s.batch.isBegun():
		outcome, err := p.check(ctx, s.Change)
		if err != nil || len(outcome.Conflicts) > 0 {
			return s.whyItStays(outcome), err
		}
	case s.batch.stage == deletingSource:
		return p.deleteSource(ctx, s, s.batch.copied)
	case s.batch.stage == checkingCopy:
		return p.restoreIfCopyIsGone(ctx, s, cmp.Or(s.batch.copied, s.Target.Version))
	}
	var outcome client.Outcome
	if s.Target.Check {
		outcome, err = p.check(ctx, *s.Target)
	} else {
		outcome, err = p.sendNext(ctx, s, *s.Target)
	}
	if err != nil || len(outcome.Conflicts) > 0 || !s.Delete {
		return s.whyItStays(outcome), err
	}
	return p.deleteSource(ctx, s, outcome.Version)
}

// deleteSource ends a move whose target has the value. copied is zero unless this step has written the copy.
func (p applyRoute) deleteSource(ctx context.Context, s *Step, copied record.Version) (whyNot string, _ error) {
	outcome, err := p.sendNext(ctx, s, s.Change)
	if err != nil {
		return "", fmt.Errorf("copied to %s, but the deletion of the source has failed: %w", output.Printable(s.Target.Key), err)
	}
	if len(outcome.Conflicts) > 0 && !copied.IsZero() {
		if err := p.revertCopy(ctx, s, copied); err != nil {
			return "", fmt.Errorf("somebody has changed it during the move, and the copy of its old value at %s can't be "+
				"removed: %w", output.Printable(s.Target.Key), err)
		}
	}
	if outcome.Version.IsZero() { // this step hasn't deleted the source
		return s.whyItStays(outcome), nil
	}
	return p.restoreIfCopyIsGone(ctx, s, cmp.Or(copied, s.Target.Version))
}

// restoreIfCopyIsGone creates the deleted source of a move again if its target, last seen with a version, has no value.
func (p applyRoute) restoreIfCopyIsGone(ctx context.Context, s *Step, seen record.Version) (whyNot string, _ error) {
	target := output.Printable(s.Target.Key)
	// Ctrl-C doesn't stop a step halfway.
	outcome, err := p.check(context.WithoutCancel(ctx), changeset.Change{Key: s.Target.Key, Version: seen})
	if err != nil {
		return "", fmt.Errorf("moved to %s, but reading it there has failed: %w", target, client.Unknown(err))
	}
	now := seen
	if len(outcome.Conflicts) > 0 {
		now = outcome.Conflicts[0].Version
	}
	if !now.IsZero() {
		return "", nil
	}
	source := *s.Target
	if source.Check {
		source = *s.Overwritten
	}
	source.Key, source.Version = s.Key, record.Version{}
	outcome, err = p.send(ctx, source)
	if err != nil {
		return "", fmt.Errorf("somebody has deleted %s during the move, and the source can't be written again. Restore it "+
			"with ringkv undo: %w", target, err)
	}
	if len(outcome.Conflicts) > 0 && outcome.Conflicts[0].Expired { // nobody has deleted the copy
		return "", nil
	}
	return target + ": " + changedBySomebody(now), nil
}

// check returns a conflict unless a key has the version that a change expects. It writes nothing.
func (p applyRoute) check(ctx context.Context, c changeset.Change) (client.Outcome, error) {
	request := client.OneStep{Path: p.Request.Path, Changes: AsChecks([]changeset.Change{c})}
	conflicts, err := p.Gateway.Check(ctx, request)
	return client.Outcome{Conflicts: conflicts}, err
}

// revertCopy gives the target of a move the state that it had before the version copied, unless somebody has changed it
// since.
func (p applyRoute) revertCopy(ctx context.Context, s *Step, copied record.Version) error {
	if s.Overwritten != nil {
		restore := *s.Overwritten
		restore.Version = copied
		outcome, err := p.send(ctx, restore)
		hasExpired := len(outcome.Conflicts) > 0 && outcome.Conflicts[0].Expired
		if !hasExpired {
			return err
		}
	}
	_, err := p.send(ctx, changeset.Change{Key: s.Target.Key, Version: copied, Delete: true})
	return err
}
