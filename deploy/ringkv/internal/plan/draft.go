package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"ringkv/deploy/ringkv/internal/checkout"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/changeset"
)

// This file collects the steps of a plan.

// A Source calls add with each step of a command. It may be called several times.
type Source func(ctx context.Context, add func(*Step) error) error

// A draft is a list of steps, with their sums.
type draft struct {
	steps output.Spool[*Step]
	keys  []changeset.Change // the first MaxKeys steps without values and copies, by which drafts are compared

	todo, skipped int // keys that are to be changed, and that should be but are left alone
	spared        int // keys that are left alone because of locks, whether they count as skipped or not
	deferred      int // steps that are Deferred
	losses        int // steps that delete a key without moving it
	writes        int // keys that the steps write; a move writes two

	newBytes, oldBytes int64 // of the written keys and values, and of the values that they replace
	deletes            bool  // some step is a Delete

	refusal error // see Refuse

	history historyNeeds
	writers writerKeys

	endedLocks output.SomeKeys // held keys that are to be deleted
	newTTLs    output.SomeKeys // keys whose rows don't show that their expiry changes

	changedLocks output.SomeKeys // see Step.ChangedLock
}

func (d *draft) add(s *Step) error {
	if s.Spared {
		d.spared++
	}
	if s.Skip {
		d.skipped++
	}
	if s.isTodo() {
		d.count(s)
	}
	return d.steps.Add(s)
}

// count adds a step that is to be carried out to the sums.
func (d *draft) count(s *Step) {
	d.todo++
	d.oldBytes += s.Replaces
	d.deletes = d.deletes || s.Delete
	if s.Delete && s.Target == nil {
		d.losses++
	}
	for _, c := range s.changes() {
		if !c.Check {
			d.writes++
			d.newBytes += int64(len(c.Key) + len(c.Value))
		}
	}
	for _, w := range s.Writes {
		d.history.add(w)
	}
	d.writers.add(s)
	if d.todo <= changeset.MaxKeys {
		d.keys = append(d.keys, changeset.Change{Key: s.Key, Version: s.Version, Delete: s.Delete, Check: s.Check})
	}
	if s.Deferred {
		d.deferred++
	}
	if s.EndsLock {
		d.endedLocks.Add(1, s.Key)
	}
	if s.ChangedLock != "" {
		d.changedLocks.Add(1, s.ChangedLock)
	}
	if s.NewTTL {
		d.newTTLs.Add(1, cmp.Or(s.Target, &s.Change).Key)
	}
}

// checkFits returns an error if the steps are certain to be too much for one transaction.
func (d *draft) checkFits(maxBytes int64) error {
	if d.writes > changeset.MaxKeys {
		return fmt.Errorf("the plan changes %d keys, and an atomic change takes at most %d", d.writes, changeset.MaxKeys)
	}
	return checkout.CheckFits(d.todo, d.oldBytes, d.newBytes, maxBytes)
}

// Add adds a step to the plan, and returns its row for RowsOut. It suits a source that reads a snapshot, and so needs
// no Prepare. It is safe for concurrent use.
func (p *Plan) Add(s *Step) (row string, err error) {
	row = p.row(s)
	withoutRow := *s // the row is printed only once, and would be most of what is stored
	withoutRow.Action, withoutRow.Reason, withoutRow.Values, withoutRow.Diff = "", "", "", ""
	withoutRow.Note, withoutRow.By = "", client.Author{}
	p.mu.Lock()
	defer p.mu.Unlock()
	return row, p.add(&withoutRow)
}

// Refuse takes a reason for which a Source's steps must not be carried out, or nil. It returns that, except in a dry run,
// where Prepare does so after it has printed them.
func (p *Plan) Refuse(reason error) error {
	if !p.DryRun {
		return reason
	}
	p.refusal = cmp.Or(p.refusal, reason)
	return nil
}

// Prepare replaces the steps by those of a source, and prints them if the gateway would take them. A dry run prints them
// in any case. It changes no key.
func (p *Plan) Prepare(ctx context.Context, source Source) (err error) {
	p.Reset()
	if p.MaxBytes, err = p.Gateway.DryRun(ctx, p.Request); err != nil {
		return err
	}
	if err := p.settle(ctx, source); err != nil {
		return err
	}
	if p.refusal == nil {
		if err := p.Refuse(p.chooseMode(ctx)); err != nil {
			return err
		}
	}
	return cmp.Or(p.refusal, p.printRows(ctx))
}

// Show is Prepare for a source whose steps are all RowOnly. It needs no route that takes steps, which nodes don't have.
func (p *Plan) Show(ctx context.Context, source Source) error {
	p.Reset()
	if err := source(ctx, p.add); err != nil {
		return err
	}
	return p.printRows(ctx)
}

func (p *Plan) printRows(ctx context.Context) error {
	p.findAuthors(ctx, p.writers)
	_, err := p.steps.Print(ctx, p.RowsOut(), "", 1, func(_ context.Context, s *Step) (string, error) {
		return p.row(s), nil
	})
	p.Remark()
	return err
}

// settle makes a draft that has all of any other client's transaction or nothing, if it is going to be atomic.
func (p *Plan) settle(ctx context.Context, source Source) error {
	for earlier := passes(nil); ; p.Reset() {
		if err := source(ctx, p.add); err != nil {
			return err
		}
		switch settled, ok := earlier.settle(p.keys); {
		case p.Single || p.KeyByKey || p.checkFits(p.MaxBytes) != nil:
			return nil
		case ok:
			return p.dropLateKeys(settled)
		case len(earlier)+1 < maxPasses:
			earlier = append(earlier, p.keys)
		case p.DryRun:
			return nil
		default:
			return ErrUnsettled
		}
	}
}

// ErrUnsettled says that no two drafts of an atomic plan have agreed.
var ErrUnsettled = errors.New("somebody keeps changing keys of the plan: ringkv log shows who. With -key-by-key, such a " +
	"key doesn't hold up the others")

// dropLateKeys removes the steps that aren't settled, since their keys were created while the plan was made.
func (p *Plan) dropLateKeys(settled []changeset.Change) error {
	late := len(p.keys) - len(settled)
	if late == 0 {
		return nil
	}
	output.Hint("keeping %s that somebody has created while the plan was made", output.Count(late, "key"))
	if p.Rest != nil { // the plan has said that it keeps new keys
		p.Rest.noOthers, p.Rest.kept = false, late
	}
	all := p.steps
	defer all.Close()
	p.draft = draft{history: p.history, refusal: p.refusal} // with the late keys, since stored steps have no Writes
	for s, err := range all.All() {
		if err != nil {
			return err
		}
		isSettled := slices.ContainsFunc(settled, func(c changeset.Change) bool { return c.Key == s.Key })
		if isSettled || !s.isTodo() {
			if err := p.add(s); err != nil {
				return err
			}
		}
	}
	return nil
}
