package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/backups"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/capacity"
	"ringkv/hashring/protocol/record"
)

// This file reads the keys that a restore takes from a place, and says what is missing or doubtful. It needs no cluster.

// subject names what is restored.
func (r *restoreRun) subject() string {
	if r.at.IsZero() {
		return r.from.Name
	}
	return fmt.Sprintf("%s at %s", r.from.Place, timeWithZone(*r.at))
}

// fetch copies and verifies the files, and tallies their keys. The caller closes the copy, unless there is an error.
func (r *restoreRun) fetch(ctx context.Context) (backup *backups.Copy, err error) {
	if r.at.IsZero() {
		backup, err = backups.Fetch(ctx, r.from, r.tally)
	} else {
		backup, err = backups.FetchAt(ctx, r.from, *r.at, r.only)
	}
	if err != nil {
		r.remark(ctx, backups.Contents{})
		return nil, err
	}
	r.from.Name = backup.Name
	r.remark(ctx, backup.Contents)
	if !r.at.IsZero() {
		err = r.tallyPointInTime(ctx, backup)
	}
	if err == nil && len(r.doubts) > 0 {
		err = errors.New("the newest backup may not be the right one: name the one that you mean as PLACE/NAME")
	}
	if err == nil {
		err = r.checkSelection()
	}
	if err != nil {
		backup.Close()
		return nil, err
	}
	return backup, nil
}

// tallyPointInTime tallies the keys of -at, and says which of them aren't of that time.
func (r *restoreRun) tallyPointInTime(ctx context.Context, backup *backups.Copy) error {
	if backup.Detour != nil {
		hint("%v. Going by %s and its change files instead", backup.Detour, backup.Name)
	}
	if backup.ChangedAt.N > 0 {
		hint("-at is exactly the time of a change of %s, and includes that change. For the state before it, use -at %s",
			backup.ChangedAt, record.Version{HLC: r.at.HLC - 1}.Moment().Format(time.RFC3339Nano))
	}
	const excluded = "ringkv backup -exclude has left out the changes of %s. To restore those keys, name a backup in place of -at"
	if backup.Excluded.Contain(r.only) {
		return fmt.Errorf(excluded, printable(r.only))
	}
	for _, folder := range backup.Excluded {
		hint("leaving a folder alone: "+excluded, printable(folder))
	}
	keys, err := backup.Read(ctx, r.only)
	for err == nil {
		var e backups.Entry
		switch e, err = keys.Next(); {
		case err != nil:
		case e.Unknown == "":
			r.tally(e.Record)
		case r.selects(e.Key):
			r.unknown.Add(1, e.Key)
		}
		if e.IsFuture && r.selects(e.Key) {
			r.future.Add(1, e.Key)
		}
	}
	if err != io.EOF {
		return err
	}
	if r.future.N > 0 {
		hint("taking the values of %s for keys that a wrong clock has dated in the future: %s", backup.Name, r.future)
	}
	return nil
}

// errUnknown returns the error for the keys whose values of that time the backups don't have, or nil.
func (r *restoreRun) errUnknown() error {
	if r.unknown.N == 0 {
		return nil
	}
	return fmt.Errorf("the backups don't have the value of that time for %s, as after ringkv erase. ringkv log -from shows "+
		"which values they have", r.unknown)
}

func (r *restoreRun) selects(key string) bool {
	return r.only == "" || key == r.only || strings.HasSuffix(r.only, "/") && strings.HasPrefix(key, r.only)
}

// mayOverlap reports whether -only may select keys of a name from client.NameFolders, which need not be a folder's.
func (r *restoreRun) mayOverlap(name string) bool {
	isFolder := strings.HasSuffix(name, "/") && !strings.HasPrefix(name, "*")
	return !isFolder || r.selects(name) || strings.HasPrefix(r.only, name)
}

// tally takes each key of the backup.
func (r *restoreRun) tally(rec record.Record) {
	if r.selects(rec.Key) {
		r.selected++
		r.extent.add(rec)
		r.most.Add(rec.Key, capacity.Bytes{}, capacity.Of(rec))
	} else if rest, ok := strings.CutPrefix(rec.Key, r.only); ok && strings.HasPrefix(rest, "/") {
		r.isFolder = true
	}
}

// checkSelection returns an error if -only has selected no key.
func (r *restoreRun) checkSelection() error {
	switch slashAdvice := (call{args: []string{r.only}}).leadingSlashAdvice(); {
	case r.selected == 0 && r.unknown.N > 0:
		return r.errUnknown()
	case r.selected == 0 && r.isFolder:
		return fmt.Errorf("%s has no key %s. For the folder, add a slash: -only %s", r.subject(),
			printable(r.only), printable(r.only+"/"))
	case r.selected == 0 && slashAdvice != "":
		return fmt.Errorf("%s has no key at %s%s", r.subject(), printable(r.only), slashAdvice)
	case r.selected == 0 && !r.at.IsZero():
		return fmt.Errorf("%s has no key at %s. ringkv log -from shows when it had", r.subject(), printable(r.only))
	case r.selected == 0:
		return fmt.Errorf("%s has no key at %s. To take an older backup, name it as PLACE/NAME",
			r.from.Name, printable(r.only))
	case r.isFolder:
		hint("-only %s selects that key, and not the folder %s", printable(r.only), printable(r.only+"/"))
	}
	return nil
}

// remark says what is missing or doubtful. found is zero if the backup couldn't be read.
func (r *restoreRun) remark(ctx context.Context, found backups.Contents) {
	about := found.About
	if found.Foreign {
		hint("%s was not written by ringkv backup, or was compressed again, so only its compression is verified. If it "+
			"is an export that broke off, keys are missing", r.from.Name)
	}
	if r.newest {
		r.doubts = backups.Doubts(ctx, r.from, time.Now())
		for _, doubt := range r.doubts {
			hint("%s. To take the other backup, name it as PLACE/NAME", doubt)
		}
	}
	if about.InConsul != "" && slices.ContainsFunc(strings.Split(about.InConsul, ", "), r.mayOverlap) {
		hint("%s doesn't have the keys that were in Consul: %s", r.from.Name, output.Line(about.InConsul))
	}
	if about.NotOneMoment != "" {
		hint("the keys of %s are not of one moment: %s", r.from.Name, output.Line(about.NotOneMoment))
	}
}

// verifyPointInTime is -check with -at.
func (r *restoreRun) verifyPointInTime(ctx context.Context) error {
	backup, err := r.fetch(ctx)
	if err != nil {
		return err
	}
	backup.Close()
	if err := r.errUnknown(); err != nil {
		return err
	} else if r.json {
		return r.printJSON(map[string]any{"backup": backup.Name, "at": r.at.Moment(), "selected": r.selected})
	}
	return r.printSummary("%s: %s, from %s. Checked: whole.", r.subject(), count(r.selected, "key"), backup.Name)
}

func (r *restoreRun) verify(ctx context.Context) error {
	if !r.at.IsZero() {
		return r.verifyPointInTime(ctx)
	}
	contents, err := backups.Check(ctx, r.from, r.tally)
	if r.remark(ctx, contents); err == nil {
		err = r.checkSelection()
	}
	if err != nil {
		return err
	}
	if r.json {
		return r.printJSON(map[string]any{"backup": r.from.Name, "keys": contents.Keys, "selected": r.selected})
	}
	keys := count(contents.Keys, "key")
	if r.only != "" {
		keys += fmt.Sprintf(", %d of them at %s", r.selected, printable(r.only))
	}
	return r.printSummary("%s: %s. Checked: whole.", r.from.Name, keys)
}
