package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"ringkv/deploy/ringkv/internal/checkout"
	"ringkv/deploy/ringkv/internal/client"
)

// This file decides whether a plan is atomic or goes key by key, and tells the user.

// A mode is how the steps of a plan are written.
type mode int

const (
	undecided       mode = iota
	transaction          // one request changes all keys, or none
	recursiveDelete      // one request deletes a folder, except for the keys that have changed
	oneWrite             // the plan has one key, and needs no transaction
	keyByKey             // each key has a conditional write of its own
)

// A route is the part of the gateway's API that takes a plan's steps: /apply/ or /undo/.
type route interface {
	// tryTransaction returns an obstacle if the plan can only go key by key, and an error if the gateway would reject
	// it either way.
	tryTransaction(ctx context.Context) (obstacle, err error)
	// tryKeyByKey returns the error with which the gateway would reject a step, if that can be known beforehand.
	tryKeyByKey(ctx context.Context) error
	// writeKey carries out a step if the key is still what the plan saw. Otherwise it says why the key stays.
	// After an error, the key is unchanged, unless that is client.ErrUnknown. A move may have left its copy.
	// It continues a step that a batch has begun, even if ctx has ended.
	writeKey(ctx context.Context, s *Step) (whyNot string, err error)
}

var errKeyByKeyFlag = errors.New("-key-by-key is set")

func (p *Plan) isUndo() bool { return !p.since.IsZero() }

// chooseMode sets the mode unless it is set, and returns the error with which the gateway would reject the plan.
func (p *Plan) chooseMode(ctx context.Context) (err error) {
	if p.mode != undecided {
		return nil
	}
	mayGoKeyByKey := p.KeyByKey || p.MayGoKeyByKey
	var noFolderDeletion error
	if p.prefersFolderDeletion() && !p.KeyByKey {
		if noFolderDeletion, err = p.tryFolderDeletion(); err != nil {
			return err
		}
		if noFolderDeletion == nil {
			p.mode = recursiveDelete
			return p.checkUndoable(ctx)
		}
	}
	switch {
	case p.isUndo() && p.todo == 1:
		p.mode = oneWrite
		return nil
	case p.KeyByKey:
		p.obstacle = errKeyByKeyFlag
	case p.imported.N > 0:
		p.obstacle = fmt.Errorf("an atomic change can't store %s", p.imported)
	default:
		p.obstacle, err = p.route.tryTransaction(ctx)
	}
	switch {
	case err != nil:
		return err
	case p.obstacle == nil:
		p.mode = transaction
	case mayGoKeyByKey:
		p.mode, p.obstacle = keyByKey, cmp.Or(noFolderDeletion, p.obstacle)
	default:
		return checkout.TooLarge(p.obstacle, p.todo, p.losses)
	}
	if !p.isUndo() {
		if err := p.checkUndoable(ctx); err != nil {
			return err
		}
	}
	switch p.mode {
	case keyByKey:
		err = p.route.tryKeyByKey(ctx)
	case transaction:
		p.Request, err = p.asTransaction()
	}
	return err
}

// asTransaction returns the request that has all steps. The caller has checked that they are few enough.
func (p *Plan) asTransaction() (client.OneStep, error) {
	request := p.Request
	for s, err := range p.steps.All() {
		if err != nil {
			return request, err
		}
		request.Changes = append(request.Changes, s.changes()...)
	}
	return request, nil
}

// announce tells the user the mode of a plan for a folder, and warns if it can't be undone.
func (p *Plan) announce() {
	const notAtomic = "this will go key by key, and clients may see each state in between"
	isAsRequested := p.obstacle == errKeyByKeyFlag && !p.isUndo() // undo warns in that case, too
	switch {
	case p.Single:
	case p.mode == keyByKey && !isAsRequested:
		p.Hint("%s: %v", notAtomic, p.obstacle)
	case p.DryRun:
	case p.mode == keyByKey:
		p.Inform(notAtomic)
	default:
		p.Inform("the keys will change atomically")
	}
	WarnOfNoUndo(p.Console, p.Undo.shortfall)
}
