package backupcmd

import (
	"context"
	"sync"

	"ringkv/deploy/ringkv/internal/backups"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

// This file has the writes of a restore that go to /import: all of them if the importer is the engine, and otherwise the
// single steps that /apply/ doesn't take.

// A selection reads the keys of a backup that -only selects.
type selection struct {
	*backups.Reader
	selects func(key string) bool
}

func (r *restoreRun) read(ctx context.Context, backup *backups.Copy) (selection, error) {
	keys, err := backup.Read(ctx, r.only)
	return selection{keys, r.selects}, err
}

// Next returns the next selected key, or io.EOF.
func (s selection) Next() (backups.Entry, error) {
	for {
		if e, err := s.Reader.Next(); err != nil || s.selects(e.Key) {
			return e, err
		}
	}
}

// An importFeed is a recordReader of some keys of a selection.
type importFeed struct {
	selection
	takesAll bool           // the feed returns all keys that have a value
	pending  []pendingWrite // without takesAll, an entry for each key that is yet to be read
	why      pendingWrite   // the entry of the last key
	sample   string         // the first key that is likely to be written
}

// Next implements recordReader.
func (f *importFeed) Next() (record.Record, error) {
	for {
		e, err := f.selection.Next()
		if err != nil {
			return record.Record{}, err
		}
		if !f.takesAll {
			f.why = f.pending[0]
			f.pending = f.pending[1:]
		}
		isTaken := f.why != notPending || (f.takesAll && e.Unknown == "")
		if !isTaken {
			continue
		}
		if f.sample == "" && f.why != mayBeFree && e.Expires == 0 {
			f.sample = e.Key
		}
		return e.Record, nil
	}
}

// pendingKeys returns the keys that are still to be written, which without a comparison are all.
func (p *restorePlan) pendingKeys(ctx context.Context) (*importFeed, error) {
	keys, err := p.run.read(ctx, p.backup)
	return &importFeed{selection: keys, takesAll: p.isUnplanned, pending: p.pending}, err
}

// sendPending gives an importer the pendingKeys. It returns one that is likely to be written, or "".
func (p *restorePlan) sendPending(ctx context.Context, i *importer) (sample string) {
	total := p.toImport
	if p.isUnplanned {
		total = p.run.selected
	}
	keys, err := p.pendingKeys(ctx)
	if err != nil {
		i.tally(importCounts{}, 1, err)
		return ""
	}
	i.send(ctx, keys, &keyfile.Survey{Keys: total})
	return keys.sample
}

// runImporter asks, and stores the pendingKeys.
func (p *restorePlan) runImporter(ctx context.Context) error {
	if !p.isUnplanned && p.toImport == 0 {
		return nil
	}
	if p.mayOverwrite() && p.run.extent.mayExceedHistory(ctx, p.Gateway) {
		dry := p.run.newImporter(p.backup.About)
		if dry.warnOfNoUndo(ctx, func() { p.sendPending(ctx, dry) }) {
			p.Undo.Places = nil
		}
	}
	if err := p.confirm(ctx); err != nil {
		return p.nothingChanged(err)
	}
	p.beginImports(ctx)
	sample := p.sendPending(ctx, p.result)
	if p.result.counts.Stored > 0 || p.result.uncertain.Load() {
		p.imports.note(sample)
	}
	return nil
}

// mayOverwrite reports whether the restore has values to overwrite, or can't know.
func (p *restorePlan) mayOverwrite() bool {
	return p.overwrites > 0 || (p.readErr != nil && p.run.replace.existing)
}

// importOne sends the value of a step to /import, and returns the importer with the outcome.
func (p *restorePlan) importOne(ctx context.Context, s *plan.Step, dryRun bool) *importer {
	replace := *p.run.replace
	if p.MayAsk && s.Version.IsZero() { // the user hasn't seen the value of a key that was created after the plan
		replace.existing = false
	}
	i := newImporter(p.Gateway, replace, fromBackup, "", backups.Manifest{})
	i.dryRun = dryRun
	rec := record.Record{Key: s.Key, Value: s.Value, Type: *s.Type, Flags: *s.Flags, Expires: s.Expires}
	i.post(ctx, batch{text: keyfile.AppendLine(nil, rec), lines: []int{1}})
	return i
}

// importStep is the Import of the plan.
func (p *restorePlan) importStep(ctx context.Context, s *plan.Step) (hasWritten bool, _ error) {
	if ctx.Err() != nil {
		return false, context.Cause(ctx)
	}
	i := p.importOne(ctx, s, p.DryRun)
	isUncertain := i.uncertain.Load()
	if isUncertain || i.counts.Stored > 0 {
		p.imports.note(s.Key)
	}
	isEqual := i.counts.Kept > 0 && i.errLeftAlone() == nil
	switch {
	case i.err != nil && isUncertain:
		return false, client.Unknown(i.err)
	case i.err != nil:
		return false, i.err
	case i.counts.Stored > 0, isEqual && isUncertain:
		return true, nil
	}
	p.result.tally(importCounts{Kept: i.counts.Kept, Expired: i.counts.Expired, Different: i.different.n,
		DifferentKeys: i.different.names, Locked: i.locked.N, LockedKey: i.locked.First, InConsul: i.consul.N,
		InConsulKey: i.consul.First}, 0, nil)
	return false, nil
}

// importedWrites is what the undo command needs of the writes through /import, which tells no versions.
type importedWrites struct {
	since record.Version // a time before all of them; zero if the keys have no history

	first   sync.Once
	hasSome bool
	sample  string // one of the keys, or ""
}

// note records that a key may have been written. It is safe for concurrent use.
func (w *importedWrites) note(key string) {
	w.first.Do(func() {
		w.hasSome = true
		w.sample = key
	})
}

// beginImports has to precede the writes through /import. It follows the question, which may take long.
func (p *restorePlan) beginImports(ctx context.Context) {
	if p.hasRoute && !p.DryRun && !p.imports.hasSome {
		p.BeginRun()
		p.imports.since = plan.PresentTime(ctx, p.Gateway, p.run.only)
	}
}

// addImportsToUndo makes the undo command cover the writes through /import.
func (p *restorePlan) addImportsToUndo(ctx context.Context) {
	switch {
	case p.DryRun || !p.imports.hasSome:
	case !p.imports.since.IsZero():
		p.Undo.AddWritesAfter(p.imports.since, p.hasMark(ctx, p.imports.sample, p.BeginRun()))
	case p.Done() > 0 || p.mayOverwrite():
		p.Undo.Places = nil
		p.Hint("there is no undo command, since the history of these keys can't be read")
	}
}

// hasMark reports whether a key's value was written with the mark of a run. A proxy may have dropped its header.
func (p *restorePlan) hasMark(ctx context.Context, key string, run record.Run) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), plan.UndoLookupTimeout)
	defer cancel()
	now, err := p.Gateway.ReadRecord(ctx, key)
	return err == nil && now.Exists() && run.Made(now.Known())
}

// hasChangedNothing reports whether a restore that was allowed to overwrite has found all of its keys equal.
func (p *restorePlan) hasChangedNothing(i *importer) bool {
	hasWritten := p.Done() > 0 || i.counts.Stored > 0 || i.uncertain.Load()
	return p.run.replace.existing && i.err == nil && !hasWritten && i.counts.Kept > 0 && i.counts.Kept == p.equal
}

// finalResult adds the plan's writes and the equal keys to the result, and returns that.
func (p *restorePlan) finalResult() *importer {
	i := p.result
	written, deleted := p.Done()-p.Deleted(), p.Deleted()
	if p.DryRun {
		written, deleted = p.Todo()-p.deletes-p.wouldStay, p.deletes
	}
	i.counts.Stored += written
	i.counts.Kept += max(p.equal-p.writtenBefore, 0)
	if p.run.deletes {
		i.deleted = &deleted
	}
	return i
}
