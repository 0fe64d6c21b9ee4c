package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/schollz/progressbar/v3"

	"ringkv/deploy/internal/checkout"
	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/changeset"
	"ringkv/gateway/keyname"
	"ringkv/gateway/record"
)

// This file has the guards of apply, rm -r, cp, mv and edit. A command proposes what keys should hold, and
// guardedPlan.prepare decides what of that may happen, and how:
//
//	a token that reads only a part of a folder     the export refuses it (records.go)
//	ringkv's hidden keys                           the export leaves them out
//	keys in Consul                                 the export leaves them out and names them
//	locks, semaphores, a lock or ttl that ends     stepFor
//	a name that can't be a key, or begins with /   stepFor
//	a value that a copy would replace              draft
//	broken JSON or YAML                            draft, and admitBroken
//	a transaction that the export saw in part      settle
//	the limits of one transaction                  chooseMode
//	full disks                                     chooseMode, and fulldisks.go
//	a token that may not write                     try, which is the gateway's dry run
//	protected and shadowed keys, odd new names     try
//	old gateways and nodes                         try, and checkOldGateway
//	a key that changes after the plan              the version in each change, and Client.Commit
//	another key of apply's folder that does        restOfFolder (applyrest.go)
//
// undo restores records that only the gateway reads, so it shares the plan and whyLocked, and not prepare.

// A proposal is what a command wants to do to one key.
type proposal struct {
	changeset.Change               // its version is taken from now
	now              record.Record // what the key holds; zero if it has no value
	// target is what the key holds to which now is copied, with only its Key if it has no value. It is nil if there
	// is no copy. With a copy, the Change is a Check, or for a move a Delete.
	target   *record.Record
	reason   string // the explanation in the key's row; if empty, the row has the time of the last write
	optional bool   // the command succeeds even if a lock keeps the key as it is
}

// A proposer calls add with each proposal of a command. It may be called several times.
type proposer func(ctx context.Context, add func(proposal) error) error

// A guardedStep has all that the gateway needs in its changes.
type guardedStep = step[struct{}]

// A guardedPlan is a plan of requests to /apply/.
type guardedPlan struct {
	plan[struct{}]
	single        bool // the command names one key
	keyByKey      bool // the user has asked for that
	mayGoKeyByKey bool // a plan that is too large for a transaction doesn't need keyByKey
	newValueFirst bool // rows show the new value before the present one, as undo does
	replace       bool // a copy may replace another value

	guard  *syntaxGuard // nil if the plan doesn't check the syntax of values
	broken []error      // what that check has found

	diffs    planDiffs
	maxBytes int64    // the gateway's limit on the new keys and values of a transaction, for the proposer
	remarks  []string // notes that the proposer wants printed after the plan's rows
	tooLarge error    // why the plan isn't atomic, though keyByKey isn't set

	// disksFull is set if the disks lack room for transactions: see deleteWithoutCopy.
	disksFull bool
}

// newGuardedPlan defines -include-locked, and returns an empty plan. effect is as for includeLockedFlag.
func newGuardedPlan(flags *flag.FlagSet, effect string) *guardedPlan {
	p := &guardedPlan{}
	p.request.Path, p.writeKey, p.undo.flags = "/apply/", p.commitStep, flags
	includeLockedFlag(flags, &p.includeLocked, effect)
	return p
}

func (p *guardedPlan) keyByKeyFlag(flags *flag.FlagSet) {
	flags.BoolVar(&p.keyByKey, "key-by-key", false, "change the keys one by one instead of atomically, with no "+
		"limit on their number. Clients see the intermediate states, and an error leaves only some keys changed")
}

// checkFlag defines -check, and makes the plan check the syntax of its values.
func (p *guardedPlan) checkFlag(flags *flag.FlagSet) {
	p.guard = new(syntaxGuard)
	p.guard.defineFlag(flags)
}

// admitBroken names the broken values of the plan, and returns an error unless it may go on.
func (p *guardedPlan) admitBroken(ctx context.Context, ask askFunc) error {
	for _, found := range p.broken {
		hint("%v", found)
	}
	if p.dryRun || !p.single { // a plan of several keys has its own question
		ask = nil
	}
	return p.guard.admit(ctx, len(p.broken), ask)
}

// carryOut prints the plan, asks unless it is for a single key, and commits it.
func (p *guardedPlan) carryOut(ctx context.Context, ask askFunc, propose proposer) error {
	defer p.steps.Close()
	err := p.prepare(ctx, propose)
	if err == nil && len(p.broken) > 0 {
		err = p.admitBroken(ctx, ask)
	}
	if err == nil && p.todo > 0 && !p.single {
		if p.announce(); !p.dryRun {
			err = p.confirm(ctx, ask)
		}
	}
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	if p.dryRun && p.todo > 0 {
		inform("%s would change", count(p.todo, "key"))
	}
	if p.goesInBatches(ctx) {
		// The gateway also reads the sources of copies, which may have half of its limit.
		p.maxBatch = min(batchBytes, p.maxBytes/2)
	}
	return p.commit(ctx)
}

// goesInBatches reports whether a large plan may send several steps at a time. On full disks it may not, however small
// its values are, since a transaction needs more room than single deletes do.
func (p *guardedPlan) goesInBatches(ctx context.Context) bool {
	wantsSingleKeys := p.keyByKey && p.mayGoKeyByKey // the other commands need the flag for any large plan
	if p.atomic || p.dryRun || p.todo <= batchKeys || wantsSingleKeys {
		return false
	}
	return !p.disksFull && !lacksRoomForCopies(ctx, p.gateway, batchBytes)
}

func (p *guardedPlan) announce() {
	const keyByKey = "this will go key by key, and clients may see each state in between"
	switch {
	case p.tooLarge != nil:
		hint("%s: %v", keyByKey, p.tooLarge)
	case p.dryRun:
	case p.atomic:
		inform("the keys will change atomically")
	default:
		inform(keyByKey)
	}
}

// prepare turns proposals into the plan, and prints that if the gateway would take it. It changes no key.
func (p *guardedPlan) prepare(ctx context.Context, propose proposer) (err error) {
	p.request.Changes, p.todo, p.skipped, p.spared = nil, 0, 0, 0
	if p.maxBytes, err = p.gateway.DryRun(ctx, p.request); err != nil {
		return err
	}
	d, err := p.settle(ctx, propose, nil)
	if err != nil {
		return err
	}
	defer d.steps.Close()
	if len(d.late) > 0 && p.rest != nil { // the plan has said that it keeps new keys
		p.rest.noOthers, p.rest.kept = false, len(d.late)
	}
	if err := p.chooseMode(ctx, d); err != nil {
		return err
	}
	_, err = d.steps.Print(ctx, p.rowsOut(), "", 1, func(_ context.Context, s *guardedStep) (string, error) {
		if d.late[s.Key] {
			return "", nil
		}
		return p.row(s)
	})
	p.remark()
	p.diffs.remark()
	for _, remark := range p.remarks {
		hint("%s", remark)
	}
	if err != nil {
		return err
	}
	return checkOldGateway(ctx, p.gateway, writeRisks{endsLocks: d.deletes})
}

// chooseMode decides whether the plan is atomic, and returns the error with which the gateway would refuse it.
func (p *guardedPlan) chooseMode(ctx context.Context, d *draft) error {
	if (p.keyByKey || p.mayGoKeyByKey) && d.deletes && lacksRoomForCopies(ctx, p.gateway, d.oldBytes) {
		p.atomic, p.tooLarge, p.disksFull = false, errNoRoomForCopies, true
	}
	if p.keyByKey || p.disksFull {
		return p.try(ctx, d)
	}
	err := d.checkFits(p.maxBytes)
	if p.atomic = err == nil; p.atomic {
		if err = p.try(ctx, d); !isTooLarge(err) {
			return err
		}
	}
	switch {
	case d.count == 1: // it would be too large key by key, too
		return err
	case !p.mayGoKeyByKey:
		return fmt.Errorf("%w: %w", err, checkout.ErrTooLarge)
	}
	p.atomic, p.tooLarge = false, err
	return p.try(ctx, d)
}

// A draft is the steps for one call of a proposer.
type draft struct {
	steps output.Spool[*guardedStep]
	keys  []changeset.Change // the first MaxKeys steps without values and copies, by which drafts are compared
	late  map[string]bool    // keys that were created while the plan was made, and stay out of it

	count, writes      int // how many steps there are to take, and how many keys they write
	newBytes, oldBytes int64
	deletes            bool
}

// settle returns a draft that has all of any other client's transaction or nothing, if it is going to be atomic.
func (p *guardedPlan) settle(ctx context.Context, propose proposer, earlier passes) (*draft, error) {
	d := &draft{late: map[string]bool{}}
	err := p.draft(ctx, propose, d)
	switch settled, ok := earlier.settle(d.keys); {
	case err != nil:
	case p.single || p.keyByKey || d.checkFits(p.maxBytes) != nil:
	case ok:
		for _, c := range d.keys {
			if !slices.ContainsFunc(settled, func(s changeset.Change) bool { return s.Key == c.Key }) {
				d.late[c.Key] = true
			}
		}
		if len(d.late) > 0 {
			hint("keeping %s that somebody has created while the plan was made", count(len(d.late), "key"))
		}
	case len(earlier)+1 < maxPasses:
		d.steps.Close()
		return p.settle(ctx, propose, append(earlier, d.keys))
	case !p.dryRun:
		err = errors.New("somebody keeps changing keys of the plan: ringkv log shows who. With -key-by-key, such a " +
			"key doesn't hold up the others")
	}
	if err != nil {
		d.steps.Close()
	}
	return d, err
}

// draft adds the steps for all proposals to d.
func (p *guardedPlan) draft(ctx context.Context, propose proposer, d *draft) error {
	var existing someKeys
	p.broken = nil
	err := propose(ctx, func(next proposal) error {
		s, err := p.stepFor(ctx, next)
		if s == nil || err != nil {
			return err
		}
		if t := s.Target; t != nil && !t.Check && !t.Version.IsZero() && !p.replace {
			existing.add(1, t.Key)
		}
		if p.guard != nil && !s.Spared {
			if found := next.checkSyntax(); found != nil {
				p.broken = append(p.broken, found)
			}
		}
		return d.add(s)
	})
	if err == nil && existing.n > 0 {
		return fmt.Errorf("the destination has another value, type, flags or expiry in %s: add -replace to overwrite it", existing)
	}
	return err
}

func (d *draft) add(s *guardedStep) error {
	changes := s.changes()
	for _, c := range changes {
		if !c.Check {
			d.writes, d.newBytes = d.writes+1, d.newBytes+int64(len(c.Key)+len(c.Value))
		}
	}
	if len(changes) > 0 {
		d.oldBytes, d.deletes = d.oldBytes+s.Replaces, d.deletes || s.Delete
		if d.count++; d.count <= changeset.MaxKeys {
			d.keys = append(d.keys, changeset.Change{Key: s.Key, Version: s.Version, Delete: s.Delete, Check: s.Check})
		}
	}
	return d.steps.Add(s)
}

// checkFits returns an error if the steps are certain to be too much for one transaction.
func (d *draft) checkFits(maxBytes int64) error {
	if d.writes > changeset.MaxKeys {
		return fmt.Errorf("the plan changes %d keys, and an atomic change takes at most %d", d.writes, changeset.MaxKeys)
	}
	return checkout.CheckFits(d.count, d.oldBytes, d.newBytes, maxBytes)
}

// stepFor returns the step for a proposal, or nil if it needs none.
func (p *guardedPlan) stepFor(ctx context.Context, next proposal) (*guardedStep, error) {
	s := &guardedStep{Change: next.Change, Action: "change", EndsLock: next.Delete && next.now.Holder() != ""}
	s.Version, s.Reason = next.now.Known(), cmp.Or(next.reason, "written "+shortTime(next.now.Known().Time()))
	if !s.Check {
		s.Replaces = int64(len(next.now.Value))
	}
	written, now, locked := s.Change, next.now, p.whyLocked(next.now, record.Record{})
	switch t := next.target; {
	case t == nil:
	case holdsSame(*t, next.now) && s.Check && locked == "":
		return nil, nil
	case holdsSame(*t, next.now):
		s.Target = &changeset.Change{Key: t.Key, Version: t.Known(), Check: true}
		s.Reason = "to " + printable(t.Key) + ", which has the same value"
	default:
		written, now = storing(t.Key, next.now), *t
		written.Version, s.Target, s.Reason = t.Known(), &written, "to "+printable(t.Key)
		if s.Replaces += int64(len(t.Value)); t.Exists() {
			s.Reason = "replaces " + printable(t.Key)
		}
		if why := p.whyLocked(*t, record.Record{}); why != "" && locked == "" {
			locked = printable(t.Key) + ": " + why
		}
	}
	if locked != "" {
		return &guardedStep{Change: changeset.Change{Key: s.Key}, Spared: true, Skip: !next.optional,
			Action: "leave alone", Reason: locked, Values: "-"}, nil
	}
	if err := checkNewName(written.Key); err != nil && !now.Exists() {
		return nil, err
	}
	return s, p.describe(ctx, s, written, now)
}

// describe sets the action of a step and its column of values. written is its change of a key that holds now.
func (p *guardedPlan) describe(ctx context.Context, s *guardedStep, written changeset.Change, now record.Record) error {
	before, after := event{Key: written.Key}, event{Key: written.Key}
	if now.Exists() {
		before = eventOf(now)
	}
	if !written.Delete {
		after = event{Key: written.Key, Change: "put", Size: int64(len(written.Value)), Value: new(string(written.Value)),
			Type: *cmp.Or(written.Type, &now.Type), Flags: *cmp.Or(written.Flags, &now.Flags), Expires: written.Expires}
	}
	next, is, _, err := compare(ctx, p.gateway, after, before)
	if err == nil {
		s.Diff, err = p.diffs.of(ctx, p.call, p.showsDiffs(), comparison{change{Was: before, Is: after}, is, next})
	}
	if err != nil {
		return err
	}
	s.NewTTL = next.hidesTTL
	switch {
	case written.Delete:
		s.Action, s.Values = "delete", is.String()
	case !now.Exists():
		s.Action, s.Values = "create", next.String()
	case p.newValueFirst:
		s.Values = fmt.Sprint(next, ", is ", is, " now")
	default:
		s.Values = fmt.Sprint(is, " becomes ", next)
	}
	if s.Target != nil {
		s.Action = strings.ToLower(p.verb.question)
	}
	return nil
}

// storing returns the change that gives a key the value of rec, with its type, flags and expiry time.
func storing(key string, rec record.Record) changeset.Change {
	return changeset.Change{Key: key, Value: append([]byte{}, rec.Value...), Type: &rec.Type, Flags: &rec.Flags,
		Expires: rec.Expires}
}

func holdsSame(a, b record.Record) bool {
	return a.Exists() && b.Exists() && bytes.Equal(a.Value, b.Value) && a.Type == b.Type && a.Flags == b.Flags &&
		a.Expires == b.Expires
}

// checkNewName refuses what JSON would turn into another name, and a leading slash, which consul kv would strip.
func checkNewName(key string) error {
	if err := keyname.Check(key); err != nil {
		return fmt.Errorf("%s: %w", printable(key), err)
	} else if strings.HasPrefix(key, "/") {
		return fmt.Errorf("Consul's clients couldn't read the key %s: leave out the leading slash", printable(key))
	}
	return nil
}

// try returns the error with which the gateway would refuse any of the steps. Unless the plan is atomic, it
// tries as many at a time as fit into a request.
func (p *guardedPlan) try(ctx context.Context, d *draft) error {
	// JSON takes up to six times as many bytes, and nginx by default no more than 1 MiB.
	maxTrial := min(p.maxBytes, 160<<10)
	bar := output.NewProgress(int64(d.count), nil, progressbar.OptionSetDescription("checking"))
	defer func() { _ = bar.Finish() }()
	trial, size := p.request, int64(0)
	send := func() error {
		if len(trial.Changes) == 0 {
			return nil
		}
		_, err := p.gateway.DryRun(ctx, trial)
		trial.Changes, size = nil, 0
		if f, failed := errors.AsType[*client.Failure](err); failed && f.Status == http.StatusForbidden && p.dryRun {
			return nil // CI may only read
		}
		return err
	}
	for s, err := range d.steps.All() {
		if err != nil {
			return err
		}
		changes, more := s.changes(), s.requestSize()
		if !p.atomic && (len(trial.Changes)+len(changes) > changeset.MaxKeys || size+more > maxTrial) {
			if err := send(); err != nil {
				return err
			}
		}
		if len(changes) > 0 && !d.late[s.Key] {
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

// commitStep is the plan's writeKey. A key and its copy change in one transaction.
func (p *guardedPlan) commitStep(ctx context.Context, s *guardedStep) (whyNot string, err error) {
	if p.disksFull && s.Delete && s.Target == nil {
		return p.deleteWithoutCopy(ctx, s)
	}
	outcome, err := p.gateway.Commit(ctx, client.OneStep{Path: p.request.Path, Changes: s.changes(), InDoubt: s.inDoubt})
	if len(outcome.Conflicts) > 0 {
		c := outcome.Conflicts[0]
		if whyNot = explainConflict(c); c.Key != s.Key {
			whyNot = printable(c.Key) + ": " + whyNot
		}
	} else if err == nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.undo.add(outcome.Version, s.changes())
	}
	return whyNot, err
}
