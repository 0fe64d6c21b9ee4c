// Package plan carries out the commands that change many keys: rm -r, cp, mv, apply, edit, undo and restore. A
// command is a source of steps. This package decides how they are written, and reports on that:
//
//	Prepare or Add ──► chooseMode ──► announce, ask ──► atomically, or key by key ──► counts, undo command
//
// It doesn't decide what a key should hold, and doesn't compare values. Start reading at Plan.Run.
package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/rollout"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

// An Env is what a plan needs of the command that makes it.
type Env struct {
	output.Printer
	Patch  bool // -p is set
	MayAsk bool // the command asks before it carries out a plan

	Gateway *client.Client
}

// A Plan is what a command is going to do to many keys. The command sets the exported fields, provides the steps with
// Prepare or Add, and then calls Run and Close.
type Plan struct {
	Env
	DryRun        bool // the plan is only printed
	IncludeLocked bool // see WhyLocked
	Single        bool // the command names one key
	KeyByKey      bool // the user has asked for that
	MayGoKeyByKey bool // a plan that can't be atomic doesn't need KeyByKey
	OwnOutcome    bool // the command prints the counts and the UndoCommand itself

	// DeletedFolder is set if the plan has a step for each key of this folder, and only deletes. See folderdeletion.go.
	DeletedFolder string

	Verb           Verb   // zero for "change"
	Replan, Resume string // advice after a failure of the transaction, and of a single key
	Undo           UndoLine
	Rest           *RestOfFolder // what else has to stay as the plan has seen it; nil except for apply

	// Import stores the value of a step whatever version its key has, and reports whether it has written. It gets the
	// steps that are ByImport. The command accounts for the keys that it leaves alone, and adds its writes to Undo.
	Import func(context.Context, *Step) (hasWritten bool, err error)
	// ImportsConflicts gives Import the values whose keys have changed since the plan, if that goes key by key.
	ImportsConflicts bool

	// Request is the transaction. It has changes only once the plan is known to be atomic.
	Request client.OneStep
	// MaxBytes is the gateway's limit on the new keys and values of a transaction. Prepare sets it before it calls the source.
	MaxBytes int64

	route    route
	since    record.Version // the point in time that an undo restores; zero for other plans
	mode     mode
	obstacle error // why the plan goes key by key
	deletion folderDeletion

	mayBatch atomic.Bool // the gateway hasn't refused a batch

	rivals    []rollout.Status // see FindRivals
	rivalsErr error            // why they are unknown

	authors map[uint64]client.Author // maps the Writer of a version to its author: see authors.go

	printing sync.Mutex // guards Out while steps are under way; a write to it may block

	mu sync.Mutex // guards what follows, and Undo, while steps are added or under way
	draft
	done    int // keys that were changed
	deleted int // those of them that were deleted, and not moved
}

// A Verb says what a plan does, in the question and in the outcome.
type Verb struct{ Question, Outcome string }

func (v Verb) orChange() Verb { return cmp.Or(v, Verb{"Change", "changed"}) }

// Todo returns how many keys the plan is to change.
func (p *Plan) Todo() int { return p.todo }

// IsAtomic reports whether Prepare has chosen a transaction.
func (p *Plan) IsAtomic() bool { return p.mode == transaction }

// Skipped returns how many keys should change, and are left alone.
func (p *Plan) Skipped() int { return p.skipped }

// EndsLocks reports whether the plan deletes a key that a session holds.
func (p *Plan) EndsLocks() bool { return p.endedLocks.N > 0 }

// Done returns how many keys the plan has changed.
func (p *Plan) Done() int { return p.done }

// Deleted returns how many of the changed keys the plan has deleted.
func (p *Plan) Deleted() int { return p.deleted }

// BeginRun has the gateway mark all further writes of the command, unless it does so already, and returns the mark.
func (p *Plan) BeginRun() record.Run {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.Undo.Writes.run == 0 {
		p.Undo.Writes.run = p.Gateway.BeginRun()
	}
	return p.Undo.Writes.run
}

// UndoCommand returns the command line that rolls back the writes so far, or "" if there is none.
func (p *Plan) UndoCommand(ctx context.Context) string { return p.Undo.checked(ctx, p.Gateway) }

// Close frees the storage of the steps. The counts stay.
func (p *Plan) Close() { p.steps.Close() }

// Reset drops all steps, and their counts.
func (p *Plan) Reset() {
	p.Close()
	p.draft, p.mode, p.Request.Changes = draft{}, undecided, nil
	p.Undo.shortfall = ""
}

// WhyLocked says why the plan leaves a key alone that holds now and is to hold next, and returns "" if it doesn't.
func (p *Plan) WhyLocked(now, next record.Record) string {
	if p.IncludeLocked {
		return ""
	}
	return changeset.Spared(now, next)
}

// Run says how the plan will be carried out, asks unless ask is nil, and commits the plan.
func (p *Plan) Run(ctx context.Context, ask func(ctx context.Context, question string) error) error {
	if p.todo == 0 {
		return p.commit(ctx)
	}
	err := p.chooseMode(ctx)
	if err == nil {
		p.announce()
		err = p.Confirm(ctx, ask)
	}
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	if p.DryRun {
		p.Inform("%s would change", output.Count(p.todo, "key"))
	}
	return p.commit(ctx)
}

// Confirm returns an error unless the user agrees to the plan, ask is nil, or the plan changes nothing, as in a dry run.
func (p *Plan) Confirm(ctx context.Context, ask func(ctx context.Context, question string) error) error {
	if ask == nil || p.todo == 0 || p.DryRun {
		return nil
	}
	if p.MayAsk {
		p.warnOfRollouts(ctx)
	}
	question := p.Verb.orChange().Question + " " + output.Count(p.todo, "key")
	if label := p.Gateway.Label(); label != "" {
		question += " in " + label
	}
	return ask(ctx, question+"? [y/N] ")
}

// commit carries out the plan unless it is a dry run, and prints the outcome. It returns nil only if no key was left
// alone.
func (p *Plan) commit(ctx context.Context) (err error) {
	defer p.reportSecondInterrupt()()
	switch {
	case p.todo == 0 || p.DryRun:
		if p.JSON {
			err = p.printOutcome(ctx)
		}
	case p.mode == transaction:
		err = p.commitAtomically(ctx)
	case p.mode == recursiveDelete:
		p.BeginRun()
		p.noteStart(ctx)
		err = p.commitFolderDeletion(ctx)
	default:
		p.BeginRun()
		p.noteStart(ctx)
		err = p.commitKeyByKey(ctx)
	}
	if err == nil && !p.DryRun && p.todo > 0 {
		err = p.Rest.verify(ctx, p.Env)
	}
	if err == nil && !p.DryRun {
		err = p.checkRivals()
	}
	if err == nil && p.skipped > 0 {
		return &settings.Exit{Status: 1}
	}
	return err
}

func (p *Plan) commitAtomically(ctx context.Context) error {
	outcome, err := p.Rest.commit(ctx, p.Gateway, p.Request)
	switch {
	case errors.Is(err, client.ErrUnknown):
		return fmt.Errorf("%w. Either all keys were changed, or none: look at ringkv log, or %s", err, p.Replan)
	case err != nil:
		return fmt.Errorf("nothing was changed: %w", err)
	case len(outcome.Conflicts) == 0:
		p.mu.Lock()
		p.done, p.deleted = p.done+p.todo, p.deleted+p.losses
		p.Undo.add(outcome.Version, p.Request.Changes)
		p.mu.Unlock()
		return p.printOutcome(ctx)
	}
	for _, conflict := range outcome.Conflicts {
		_ = p.printStays(conflict.Key, ExplainConflict(conflict))
	}
	_ = p.printOutcome(ctx) // the conflict is the error to report
	return &ConflictError{len(outcome.Conflicts), p.Replan}
}

// A ConflictError says that a transaction has changed nothing, since some keys aren't what its plan saw.
type ConflictError struct {
	keys   int
	replan string
}

// Error implements error.
func (e *ConflictError) Error() string {
	return fmt.Sprintf("nothing was changed, since somebody has changed %s after the plan. ringkv log "+
		"shows who: if that may be overwritten, %s", output.Count(e.keys, "key"), e.replan)
}

// reportSecondInterrupt handles the second Ctrl-C until stop is called. The first one lets the writes in flight end.
// The second one ends the program at once, but not without the undo command for the writes so far.
func (p *Plan) reportSecondInterrupt() (stop func()) {
	interrupts := make(chan os.Signal, 2)
	signal.Notify(interrupts, os.Interrupt)
	var waiting sync.WaitGroup
	waiting.Go(func() {
		<-interrupts
		if _, again := <-interrupts; !again {
			return
		}
		p.mu.Lock()
		p.Insist("interrupted when %d of %s were %s. The outcome of the writes in flight is unknown: look at "+
			"ringkv log", p.done, output.Count(p.todo, "key"), p.Verb.orChange().Outcome)
		p.Undo.addUnknown()
		insistOnUndo(p.Console, p.Undo.Command())
		os.Exit(130) // as a shell reports death by SIGINT
	})
	return func() {
		signal.Stop(interrupts)
		close(interrupts)
		waiting.Wait()
	}
}
