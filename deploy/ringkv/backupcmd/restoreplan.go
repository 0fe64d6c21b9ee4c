package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"ringkv/deploy/ringkv/internal/backups"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/guards"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/record"
)

// This file compares a backup with the cluster, and chooses one of two engines for the whole restore:
//
//	the plan, like that of apply       if a value is overwritten or deleted, or the new keys are few enough to be atomic
//	the importer (restoreimport.go)    otherwise, and if the address is a node's or the present keys can't be read
//
// The plan is printed to standard error, since scripts expect only the counts on standard output.

// A pendingWrite says why a key of the backup is still to be written after the comparison, which has made no step for it.
type pendingWrite byte

const (
	notPending pendingWrite = iota
	isMissing
	// mayBeFree is for a key that ends with its session. Only a write finds out whether that session has ended.
	mayBeFree
	differsAtNode
)

// maxStayingRows bounds the rows for keys that the backup doesn't have, and that stay.
const maxStayingRows = changeset.MaxKeys

// A restorePlan is the plan of one restore.
type restorePlan struct {
	*guards.GuardedPlan
	run    *restoreRun
	backup *backups.Copy
	then   keyspace.FolderOwners // the owners at the time of the backup

	hasRoute bool // the gateway takes the steps of a plan
	wasAsked bool

	restoreFindings
	imports importedWrites
}

// restoreFindings are the results of the last comparison.
type restoreFindings struct {
	// result has the counts of the keys that are left alone, and in the end those of the whole restore.
	result      *importer
	pending     []pendingWrite // an entry for each selected key of the backup, in its order
	readErr     error          // why the present keys can't be read
	usesPlan    bool           // the plan is the engine
	isUnplanned bool           // the importer gets all keys of the backup, which weren't compared

	creates, overwrites, deletes int
	equal                        int
	writtenBefore                int // equal keys that an earlier attempt has written
	toImport                     int // keys that are pending
	staying                      int // keys that only the cluster has, and that -delete would delete
	wouldStay                    int // steps of a dry run that an import would leave alone
}

func (r *restoreRun) newPlan(backup *backups.Copy) *restorePlan {
	p := &restorePlan{GuardedPlan: &guards.GuardedPlan{Plan: plan.New(), Flags: r.flags, NewValueFirst: true}, run: r, backup: backup,
		then: keyspace.NewOwnerTable(backup.About.Folders).Owners()}
	c := r.Call
	c.Out, c.JSON, c.MayAsk = c.Err, false, c.MayAsk && (r.deletes || r.flags.CanAsk())
	p.DryRun, p.IncludeLocked, p.MayGoKeyByKey, p.OwnOutcome = r.dryRun, r.replace.locked, true, true
	p.Begin(c)
	p.KeyByKey = r.keyByKey
	p.Import = p.importStep
	p.ImportsConflicts = !c.MayAsk // otherwise the user approves the loss of each value
	p.Undo.Places, p.Request.Header = []string{r.only}, r.Gateway.BulkHeader()
	p.Replan, p.Resume = "restore again to see a new plan, with -key-by-key if keys keep changing", "Restore again to go on"
	return p
}

// isRejected reports whether a request has failed for good because the token, the program or a proxy doesn't allow it, or
// because the owner of its keys is unknown.
func isRejected(err error) bool {
	if client.WaitsForRestore(err) {
		return true
	}
	f := client.FailureOf(err)
	return !f.Transient && (f.Status/100 == 4 || f.Status == http.StatusNotImplemented)
}

// carryOut restores the keys. Unless it returns another error than a *settings.Exit, the result then has the counts, and
// the error of the importer.
func (p *restorePlan) carryOut(ctx context.Context) error {
	_, err := p.Gateway.DryRun(ctx, p.Request)
	if err != nil && (!isRejected(err) || p.run.deletes) {
		return p.nothingChanged(err)
	}
	p.hasRoute = err == nil
	defer p.addImportsToUndo(ctx)
	err = p.attempt(ctx)
	_, hasConflict := errors.AsType[*plan.ConflictError](err)
	_, hasSkipped := errors.AsType[*settings.Exit](err)
	isRace := hasConflict || hasSkipped || errors.Is(err, plan.ErrUnsettled)
	switch {
	case ctx.Err() != nil:
		return err
	case isRace && !p.wasAsked: // nobody has approved the overwriting of only those values
		p.Hint("clients are changing keys of the plan: starting over, key by key")
	case client.IsFull(err) && p.IsAtomic():
		p.Inform("the nodes have no space for an atomic change: starting over, key by key")
	default:
		return err
	}
	p.KeyByKey = true
	return p.attempt(ctx)
}

// attempt prints the plan, asks, and runs the engine.
func (p *restorePlan) attempt(ctx context.Context) error {
	prepare := p.Prepare
	if !p.hasRoute {
		prepare = p.Show
	}
	err := prepare(ctx, p.listSteps)
	if isRejected(p.readErr) && !p.run.deletes && p.Done() == 0 {
		p.Hint("this restore has no plan, since the present keys can't be read: %v", p.readErr)
		p.Reset()
		p.restoreFindings = restoreFindings{result: p.run.newImporter(p.backup.About), readErr: p.readErr, isUnplanned: true}
	} else if err != nil {
		return p.nothingChanged(err)
	}
	p.remark()
	if !p.usesPlan {
		return p.runImporter(ctx)
	}
	if !p.DryRun {
		p.BeginRun()
	}
	if p.IsAtomic() { // a transaction takes more space than the job was checked for, so only single keys wait for that
		defer p.Gateway.PauseBulk()()
	}
	return p.Run(ctx, func(ctx context.Context, _ string) error {
		if err := p.confirm(ctx); err != nil {
			return err
		}
		if !p.IsAtomic() {
			p.beginImports(ctx)
		}
		return nil
	})
}

// listSteps is the plan.Source of a restore. It reads the present keys once, and chooses the engine.
func (p *restorePlan) listSteps(ctx context.Context, add func(*plan.Step) error) error {
	p.restoreFindings = restoreFindings{result: p.run.newImporter(p.backup.About), writtenBefore: p.Done() - p.Deleted()}
	if err := p.compare(ctx, add); err != nil {
		return err
	}
	fewAreNew := 0 < p.creates && p.creates <= changeset.MaxKeys
	p.usesPlan = p.hasRoute && (p.overwrites+p.deletes > 0 || fewAreNew)
	if !p.usesPlan {
		p.KeyByKey = true // so that a read that is no snapshot isn't repeated
	}
	if fewAreNew || (p.usesPlan && p.toImport > 0) {
		return p.addPendingSteps(ctx, add)
	}
	return nil
}

// eachPresent calls do with each selected key of the cluster.
func (p *restorePlan) eachPresent(ctx context.Context, do func(record.Record) error) error {
	if only := p.run.only; only == "" || only == cli.AsFolder(only) {
		return client.ForEach(p.Gateway.Records(ctx, only), do)
	}
	now, err := p.Gateway.ReadRecord(ctx, p.run.only)
	if err != nil || !now.Exists() {
		return err
	}
	return do(now)
}

// compare goes through the keys of the backup and the cluster. It leaves the backup unread if the cluster has none of
// its keys, and these are too many for a transaction.
func (p *restorePlan) compare(ctx context.Context, add func(*plan.Step) error) error {
	saved, err := p.run.read(ctx, p.backup)
	if err != nil {
		return err
	}
	want, savedErr := saved.Next()
	take := func(now record.Record) error {
		pending, err := p.compareKey(ctx, want, now, add)
		p.pending = append(p.pending, pending)
		if pending != notPending {
			p.toImport++
		}
		want, savedErr = saved.Next()
		return err
	}
	takeMissing := func(isBefore func(key string) bool) error {
		for savedErr == nil && isBefore(want.Key) {
			if err := take(record.Record{Key: want.Key}); err != nil {
				return err
			}
		}
		if savedErr == io.EOF {
			return nil
		}
		return savedErr
	}
	hasKeys := false
	p.readErr = p.eachPresent(ctx, func(now record.Record) error {
		hasKeys = true
		if err := takeMissing(func(key string) bool { return key < now.Key }); err != nil {
			return err
		} else if savedErr == nil && want.Key == now.Key {
			return take(now)
		}
		return p.compareExtraKey(ctx, now, add)
	})
	if p.readErr != nil {
		return p.readErr
	}
	if !hasKeys && p.run.selected > changeset.MaxKeys {
		p.isUnplanned = true
		return nil
	}
	return takeMissing(func(string) bool { return true })
}

// compareKey takes a key of the backup that holds now. It counts the key, and adds its step or says why that is pending.
func (p *restorePlan) compareKey(ctx context.Context, want backups.Entry, now record.Record, add func(*plan.Step) error) (
	pendingWrite, error,
) {
	replaces := p.run.replace.existing
	switch {
	case want.Unknown != "":
		return notPending, add(stayingStep(want.Key, want.Unknown))
	case p.backup.About.Shadowed.Match(want.Key):
		p.result.shadowed.Add(1, want.Key)
	case want.Expires != 0 && want.Expires <= p.Gateway.LastResponseTime().Unix():
		p.result.counts.Expired++
		if now.Exists() {
			return notPending, add(stayingStep(want.Key, "its ttl in the backup is over"))
		}
	case !now.Exists():
		p.creates++
		return isMissing, nil
	case !replaces && now.EndsWithSession():
		return mayBeFree, nil
	case now.SameValue(want.Record):
		p.equal++
	case !replaces:
		p.result.tally(importCounts{Kept: 1, Different: 1, DifferentKeys: []string{want.Key}}, 0, nil)
	default:
		return p.addOverwrite(ctx, want.Record, now, add)
	}
	return notPending, nil
}

// addOverwrite is compareKey for a key that -replace is to give another value.
func (p *restorePlan) addOverwrite(ctx context.Context, want, now record.Record, add func(*plan.Step) error) (
	pendingWrite, error,
) {
	s, err := p.StepFor(ctx, guards.Proposal{Change: guards.Storing(want.Key, want), Now: now, Optional: true})
	if err != nil {
		return notPending, err
	}
	if s.Spared {
		p.result.tally(importCounts{Kept: 1, Locked: 1, LockedKey: want.Key}, 0, nil)
		return notPending, add(s)
	}
	p.overwrites++
	if !p.hasRoute {
		s.RowOnly, s.Value = true, nil
		return differsAtNode, add(s)
	}
	s.ByImport = !p.suitsPlan(want)
	return notPending, p.addWrite(ctx, s, add)
}

// addPendingSteps adds the steps of the pending keys. Only now is it known whether the plan needs them.
func (p *restorePlan) addPendingSteps(ctx context.Context, add func(*plan.Step) error) error {
	keys, err := p.pendingKeys(ctx)
	if err != nil {
		return err
	}
	isConsuls := p.consulsKeys(ctx)
	hasRows := p.creates <= changeset.MaxKeys
	for range p.toImport {
		want, err := keys.Next()
		if err != nil {
			return err
		}
		if !p.hasRoute && keys.why != isMissing {
			continue
		}
		s, err := p.stepForPending(ctx, want, hasRows && keys.why == isMissing)
		if err != nil {
			return err
		}
		switch {
		case !p.hasRoute:
			s.RowOnly, s.Value = true, nil
		case isConsuls(s):
			p.creates--
			p.result.consul.Add(1, want.Key)
			s = stayingStep(want.Key, "isn't ringkv's")
			s.NoRow = !hasRows
		default:
			s.ByImport = keys.why == mayBeFree || !p.suitsPlan(want) || !hasPlainName(want.Key)
		}
		if err := p.addWrite(ctx, s, add); err != nil {
			return err
		}
	}
	return nil
}

// stepForPending returns the step that creates a key.
func (p *restorePlan) stepForPending(ctx context.Context, want record.Record, hasRow bool) (*plan.Step, error) {
	next := guards.Proposal{Change: guards.Storing(want.Key, want), Now: record.Record{Key: want.Key}, Reason: "is missing"}
	if hasRow && hasPlainName(want.Key) {
		return p.StepFor(ctx, next)
	}
	if err := keyname.Check(want.Key); err != nil { // a step would get another name
		return nil, fmt.Errorf("%s: %w", output.Printable(want.Key), err)
	}
	s := &plan.Step{Change: next.Change, NoRow: !hasRow, Action: "create", Reason: next.Reason, Note: "-"}
	s.Writes = next.Writes(s)
	return s, nil
}

// hasPlainName reports whether a plan may create a key. An import takes more names.
func hasPlainName(key string) bool {
	return guards.CheckNewName(key) == nil && keyname.CheckPath(key) == nil
}

// addWrite adds a step. A dry run tries those that are ByImport here, since the plan tries only the others.
func (p *restorePlan) addWrite(ctx context.Context, s *plan.Step, add func(*plan.Step) error) error {
	if s.ByImport && p.DryRun {
		wouldWrite, err := p.importStep(ctx, s)
		if err != nil {
			_ = p.Refuse(fmt.Errorf("%s: %w", output.Printable(s.Key), err)) // a dry run fails after its rows
		}
		if !wouldWrite {
			p.wouldStay++
		}
	}
	return add(s)
}

// consulsKeys returns a function that reports whether a step's key only seems to be missing, because the export leaves
// out the keys that ringkv doesn't own.
func (p *restorePlan) consulsKeys(ctx context.Context) func(*plan.Step) bool {
	if p.Gateway.LeftOut() == "" {
		return func(*plan.Step) bool { return false }
	}
	table, err := keyspace.ReadOwnerTable(ctx, p.Gateway)
	if err != nil { // the token may be for one folder
		return func(s *plan.Step) bool { return p.importOne(ctx, s, true).consul.N > 0 }
	}
	owners := table.Owners()
	return func(s *plan.Step) bool {
		owner := owners.Of(s.Key).In
		return owner == keyspace.InConsul || owner == keyspace.InUnknown
	}
}

// suitsPlan reports whether the gateway takes a record as a step.
func (p *restorePlan) suitsPlan(rec record.Record) bool {
	const overhead = 1 << 10 // more than a transaction adds to a key, its value and its type
	return int64(len(rec.Key)+len(rec.Value)+len(rec.Type)+overhead) <= p.MaxBytes
}

func stayingStep(key, why string) *plan.Step {
	return &plan.Step{Key: key, RowOnly: true, Action: guards.LeaveAlone, Reason: why, Note: "-"}
}

// compareExtraKey takes a key that the cluster has, and the backup doesn't.
func (p *restorePlan) compareExtraKey(ctx context.Context, now record.Record, add func(*plan.Step) error) error {
	const why = "isn't in the backup"
	owner := p.then.Of(now.Key).In
	switch {
	case p.backup.Excluded.Contain(now.Key), record.Reserved(now.Key):
		return nil
	case now.EndsWithSession() && !(p.run.deletes && p.IncludeLocked): // no backup has such keys
		return nil
	case !p.run.deletes:
		p.staying++
		if p.staying > maxStayingRows {
			return nil
		}
		return add(stayingStep(now.Key, why))
	case owner == keyspace.InConsul || owner == keyspace.InUnknown || p.backup.About.Shadowed.Match(now.Key):
		return add(stayingStep(now.Key, "Consul may have had it"))
	}
	s, err := p.StepFor(ctx, guards.Proposal{Key: now.Key, Delete: true, Now: now, Reason: why,
		Optional: true})
	if err != nil {
		return err
	}
	if !s.Spared {
		p.deletes++
	}
	return add(s)
}

func (p *restorePlan) nothingChanged(err error) error {
	if p.Done() > 0 {
		return err
	}
	return fmt.Errorf("nothing was stored: %w", err)
}

// remark says what the rows don't.
func (p *restorePlan) remark() {
	p.Diffs.Remark(p.Console)
	if p.creates > changeset.MaxKeys {
		p.Inform("the plan also creates %s", output.Count(p.creates, "missing key"))
	}
	if p.staying > maxStayingRows {
		p.Inform("keeping %d keys that aren't in the backup, of which the plan has the first %d: see -delete", p.staying, maxStayingRows)
	} else if p.staying > 0 {
		p.Inform("keeping %s that the backup doesn't have: see -delete", output.Count(p.staying, "key"))
	}
}

// confirm asks the user, but only before a value is lost.
func (p *restorePlan) confirm(ctx context.Context) error {
	if !p.MayAsk || p.DryRun {
		return nil
	}
	if p.readErr != nil && p.run.replace.existing {
		return p.run.ask(ctx, "Overwrite up to "+output.Count(p.run.selected, "key")+" without a plan? [y/N] ")
	}
	if p.overwrites+p.deletes == 0 {
		return nil
	}
	var parts []string
	for i, keys := range []int{p.overwrites, p.deletes, p.creates} {
		if keys > 0 {
			parts = append(parts, []string{"overwrite ", "delete ", "create "}[i]+output.Count(keys, "key"))
		}
	}
	question := strings.Join(parts, ", ")
	p.wasAsked = true
	return p.run.ask(ctx, strings.ToUpper(question[:1])+question[1:]+"? [y/N] ")
}
