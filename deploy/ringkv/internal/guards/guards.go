// Package guards decides which of the changes that a command proposes may happen. Start reading at GuardedPlan.CarryOut.
package guards

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/formats/changeset"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/record"
)

// This file has the guards of apply, rm -r, cp, mv and edit. A command proposes what keys should hold, and
// GuardedPlan.PrepareFrom decides what of that may happen. The guards from settle on are in package plan:
//
//	a token that reads only a part of a folder     the export refuses it
//	ringkv's hidden keys                           the export leaves them out
//	keys in Consul                                 the export leaves them out and names them
//	locks, semaphores, a lock or ttl that ends     StepFor
//	a name that can't be a key, or begins with /   StepFor
//	a value that a copy would replace              addSteps
//	broken JSON or YAML                            addSteps, and admitBroken
//	a transaction that a torn export saw in part   settle
//	the limits of one transaction                  chooseMode
//	full disks                                     chooseMode, and folderdeletion.go
//	too little history for an undo                 checkUndoable
//	a token that may not write                     try, which is the gateway's dry run
//	protected keys, odd new names                  try
//	a key that changes after the plan              the version in each change, and Client.Commit
//	another key of apply's folder that does        RestOfFolder
//
// undo restores records that only the gateway reads, so it shares the plan and WhyLocked, and not PrepareFrom.

// A Proposal is what a command wants to do to one key.
type Proposal struct {
	changeset.Change               // its version is taken from now
	Now              record.Record // what the key holds; zero if it has no value
	// Target is what the key holds to which now is copied, with only its Key if it has no value. It is nil if there
	// is no copy. With a copy, the Change is a Check, or for a move a Delete.
	Target   *record.Record
	Reason   string // the explanation in the key's row; if empty, the row has the time of the last write
	Optional bool   // the command succeeds even if a lock keeps the key as it is
}

// A Proposer calls add with each proposal of a command. It may be called several times.
type Proposer func(ctx context.Context, add func(Proposal) error) error

// PlanJSON is the help text of -json for the commands that have a plan.
const PlanJSON = "print each key of the plan as a JSON object on one line, and then an object with the counts"

// LeaveAlone is the action of a step that changes nothing.
const LeaveAlone = "leave alone"

// PlanEnv returns what a plan needs of the call.
func PlanEnv(c cli.Call) plan.Env {
	return plan.Env{Printer: c.Printer(), Patch: c.Patch, MayAsk: c.MayAsk, Gateway: c.Gateway}
}

// A GuardedPlan is a plan whose steps are made from proposals.
type GuardedPlan struct {
	*plan.Plan
	cli.Call
	Flags         *cli.Flags
	NewValueFirst bool // rows show the new value before the present one, as undo does
	Replace       bool // a copy may replace another value

	guard  *SyntaxGuard // nil if the plan doesn't check the syntax of values
	broken []error      // what that check has found

	Diffs   keyspace.PlanDiffs
	Remarks []string // notes that the proposer wants printed after the plan's rows
}

// NewGuardedPlan defines -include-locked, and returns an empty plan. effect is as for IncludeLockedFlag.
func NewGuardedPlan(flags *cli.Flags, effect string) *GuardedPlan {
	p := &GuardedPlan{Plan: plan.New(), Flags: flags}
	IncludeLockedFlag(flags, &p.IncludeLocked, effect)
	return p
}

// Begin gives the plan its call, once the flags are parsed.
func (p *GuardedPlan) Begin(c cli.Call) {
	p.Call, p.Env, p.Undo.Words = c, PlanEnv(c), UndoWords(p.Flags, p.IncludeLocked)
}

func (p *GuardedPlan) KeyByKeyFlag(flags *cli.Flags) {
	flags.BoolVar(&p.KeyByKey, "key-by-key", false, "change the keys one by one instead of atomically, with no "+
		"limit on their number. Clients see the intermediate states, and an error leaves only some keys changed")
}

// CheckFlag defines -check, and makes the plan check the syntax of its values.
func (p *GuardedPlan) CheckFlag(flags *cli.Flags) {
	p.guard = new(SyntaxGuard)
	p.guard.DefineFlag(flags)
}

// admitBroken names the broken values of the plan, and returns an error unless it may go on.
func (p *GuardedPlan) admitBroken(ctx context.Context, ask cli.AskFunc) error {
	for _, found := range p.broken {
		p.Hint("%v", found)
	}
	if p.DryRun || !p.Single { // a plan of several keys has its own question
		ask = nil
	}
	return p.guard.Admit(ctx, p.Console, len(p.broken), ask)
}

// CarryOut prints the plan, asks unless it is for a single key, and commits it.
func (p *GuardedPlan) CarryOut(ctx context.Context, ask cli.AskFunc, propose Proposer) error {
	defer p.Close()
	err := p.PrepareFrom(ctx, propose)
	if err == nil && len(p.broken) > 0 {
		err = p.admitBroken(ctx, ask)
	}
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	if p.Single {
		ask = nil
	}
	return p.Run(ctx, ask)
}

// PrepareFrom turns proposals into the plan, and prints that if the gateway would take it. It changes no key.
func (p *GuardedPlan) PrepareFrom(ctx context.Context, propose Proposer) error {
	err := p.Prepare(ctx, func(ctx context.Context, add func(*plan.Step) error) error {
		return p.addSteps(ctx, propose, add)
	})
	if err != nil {
		return err
	}
	p.Diffs.Remark(p.Console)
	for _, remark := range p.Remarks {
		p.Hint("%s", remark)
	}
	return nil
}

// addSteps calls add with the step for each proposal.
func (p *GuardedPlan) addSteps(ctx context.Context, propose Proposer, add func(*plan.Step) error) error {
	var existing output.SomeKeys
	p.broken = nil
	err := propose(ctx, func(next Proposal) error {
		s, err := p.StepFor(ctx, next)
		if s == nil || err != nil {
			return err
		}
		if t := s.Target; t != nil && !t.Check && !t.Version.IsZero() && !p.Replace {
			existing.Add(1, t.Key)
		}
		if p.guard != nil && !s.Spared {
			if found := next.checkSyntax(); found != nil {
				p.broken = append(p.broken, found)
			}
		}
		return add(s)
	})
	if err == nil && existing.N > 0 {
		return p.Refuse(fmt.Errorf("the destination has another value, type, flags or expiry in %s: add -replace to "+
			"overwrite it", existing))
	}
	return err
}

// StepFor returns the step for a proposal, or nil if it needs none.
func (p *GuardedPlan) StepFor(ctx context.Context, next Proposal) (*plan.Step, error) {
	s := &plan.Step{Change: next.Change, Action: "change", EndsLock: next.Delete && next.Now.Holder() != ""}
	s.Version, s.Reason = next.Now.Known(), cmp.Or(next.Reason, "written "+output.ShortTime(next.Now.Known().Time()))
	if !s.Check {
		s.Replaces = int64(len(next.Now.Value))
	}
	written, now, locked := s.Change, next.Now, p.WhyLocked(next.Now, record.Record{})
	switch t := next.Target; {
	case t == nil:
	case t.Exists() && t.SameValue(next.Now) && s.Check && locked == "":
		return nil, nil
	case t.Exists() && t.SameValue(next.Now):
		s.Target = &changeset.Change{Key: t.Key, Version: t.Known(), Check: true}
		s.Reason = "to " + output.Printable(t.Key) + ", which has the same value"
		if s.Delete && (p.KeyByKey || p.MayGoKeyByKey) {
			s.Overwritten = new(Storing(t.Key, *t))
		}
	default:
		written, now = Storing(t.Key, next.Now), *t
		written.Version, s.Target, s.Reason = t.Known(), &written, "to "+output.Printable(t.Key)
		if s.Replaces += int64(len(t.Value)); t.Exists() {
			s.Reason = "replaces " + output.Printable(t.Key)
		}
		if t.Exists() && s.Delete {
			s.Overwritten = new(Storing(t.Key, *t))
		}
		if why := p.WhyLocked(*t, record.Record{}); why != "" && locked == "" {
			locked = output.Printable(t.Key) + ": " + why
		}
	}
	if locked != "" {
		return &plan.Step{Key: s.Key, Spared: true, Skip: !next.Optional,
			Action: LeaveAlone, Reason: locked, Note: "-"}, nil
	}
	if err := CheckNewName(written.Key); err != nil && !now.Exists() {
		return nil, err
	}
	s.Writes, s.ChangedLock = next.Writes(s), next.changedLock(s)
	return s, p.describe(ctx, s, written, now)
}

// changedLock returns the ChangedLock of the step for a proposal.
func (p Proposal) changedLock(s *plan.Step) string {
	isLock := func(now record.Record) bool { return changeset.Spared(now, record.Record{}) != "" }
	switch {
	case s.Target != nil && !s.Target.Check && isLock(*p.Target):
		return s.Target.Key
	case !s.Check && !s.EndsLock && isLock(p.Now):
		return s.Key
	}
	return ""
}

// Writes returns the Writes of the step for a proposal.
func (p Proposal) Writes(s *plan.Step) (writes []plan.Write) {
	add := func(c changeset.Change, now record.Record) {
		w := plan.Write{Key: c.Key}
		if now.Exists() {
			w.Replaced = capacity.Of(now)
		}
		if !c.Delete {
			w.Written = capacity.Of(record.Record{Key: c.Key, Value: c.Value, Type: *cmp.Or(c.Type, &now.Type)})
		}
		writes = append(writes, w)
	}
	if !s.Check {
		add(s.Change, p.Now)
	}
	if s.Target != nil && !s.Target.Check {
		add(*s.Target, *p.Target)
	}
	return writes
}

// describe sets the action of a step and its column of values. written is its change of a key that holds now.
func (p *GuardedPlan) describe(ctx context.Context, s *plan.Step, written changeset.Change, now record.Record) error {
	before, after := keyspace.Event{Key: written.Key}, keyspace.Event{Key: written.Key}
	if now.Exists() {
		before = keyspace.EventOf(now)
	}
	if !written.Delete {
		after = keyspace.Event{Key: written.Key, Change: "put", Size: int64(len(written.Value)), Value: new(string(written.Value)),
			Type: *cmp.Or(written.Type, &now.Type), Flags: *cmp.Or(written.Flags, &now.Flags), Expires: written.Expires}
	}
	next, is, _, err := keyspace.Compare(ctx, p.Gateway, after, before)
	if err == nil {
		s.Diff, err = p.Diffs.Of(ctx, p.Call, p.ShowsDiffs(),
			keyspace.Comparison{Was: before, Is: after, Old: is, New: next})
	}
	if err != nil {
		return err
	}
	s.NewTTL = next.HidesTTL
	switch {
	case written.Delete:
		s.Action, s.Values = "delete", is.String()
	case !now.Exists():
		s.Action, s.Values = "create", next.String()
	case p.NewValueFirst:
		s.Values = fmt.Sprint(next, ", is ", is, " now")
	default:
		s.Values = fmt.Sprint(is, " becomes ", next)
	}
	if s.Target != nil {
		s.Action = strings.ToLower(p.Verb.Question)
	}
	return nil
}

// Storing returns the change that gives a key the value of rec, with its type, flags and expiry time.
func Storing(key string, rec record.Record) changeset.Change {
	return changeset.Change{Key: key, Value: append([]byte{}, rec.Value...), Type: &rec.Type, Flags: &rec.Flags,
		Expires: rec.Expires}
}

// CheckNewName refuses what JSON would turn into another name, and a leading slash, which consul kv would strip.
func CheckNewName(key string) error {
	if err := keyname.Check(key); err != nil {
		return fmt.Errorf("%s: %w", output.Printable(key), err)
	} else if strings.HasPrefix(key, "/") {
		return fmt.Errorf("Consul's clients couldn't read the key %s: leave out the leading slash", output.Printable(key))
	}
	return nil
}
