package backupcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/backups"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/keyspace"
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
	return fmt.Sprintf("%s at %s", r.from.Place, cli.TimeWithZone(*r.at))
}

// findLatest finds the doubts about the newest backup. If change files follow it, the restore becomes one of their end.
func (r *restoreRun) findLatest(ctx context.Context) error {
	if !r.newest {
		return nil
	}
	r.doubts = backups.Doubts(ctx, r.from, time.Now())
	for _, doubt := range r.doubts {
		r.Hint("%s", doubt)
	}
	end, err := backups.LatestTime(ctx, r.from)
	if !end.IsZero() {
		*r.at = record.At(end)
	}
	return err
}

// fetch copies and verifies the files, and tallies their keys. The caller closes the copy, unless there is an error.
func (r *restoreRun) fetch(ctx context.Context) (*backups.Copy, error) {
	if err := r.findLatest(ctx); err != nil {
		return nil, err
	}
	backup, _, err := r.fetchKeys(ctx, r.only)
	if err != nil {
		return nil, err
	}
	if len(r.doubts) > 0 {
		backup.Close()
		newest := "name " + r.from.Name + " as PLACE/NAME"
		if !r.at.IsZero() {
			newest = "add -at " + r.at.Moment().Format(time.RFC3339)
		}
		return nil, fmt.Errorf("the newest state in %s may not be the one that you want. To restore it all the same, %s",
			r.from.Place, newest)
	}
	return backup, nil
}

// fetchKeys is fetch for the keys with a prefix, whatever the doubts. It also returns their number.
func (r *restoreRun) fetchKeys(ctx context.Context, prefix string) (backup *backups.Copy, keys int, err error) {
	switch {
	case r.at.IsZero():
		backup, err = backups.Fetch(ctx, r.from, r.tally)
	case r.newest:
		backup, err = backups.FetchLatest(ctx, r.from, *r.at, prefix)
	default:
		backup, err = backups.FetchAt(ctx, r.from, *r.at, prefix)
	}
	if err != nil {
		return nil, 0, err
	}
	r.from.Name, keys = backup.Name, backup.Keys
	if backup.HasOtherOwners {
		backup.About.InConsul = keyspace.NewOwnerTable(backup.About.Folders).DescribeInConsul("")
	}
	r.remark(backup.Contents)
	if !r.at.IsZero() {
		keys, err = r.tallyPointInTime(ctx, backup, prefix)
	}
	if err == nil {
		err = r.checkSelection()
	}
	if err != nil {
		backup.Close()
		return nil, 0, err
	}
	return backup, keys, nil
}

// remarkOnTime says which keys aren't of the point in time. It returns an error if -only selects no others.
func (r *restoreRun) remarkOnTime(backup *backups.Copy) error {
	if backup.Detour != nil {
		r.Hint("%v. Going by %s and its change files instead", backup.Detour, backup.Name)
	}
	if backup.ChangedAt.N > 0 && !r.newest {
		r.Hint("-at is exactly the time of a change of %s, and includes that change. For the state before it, use -at %s",
			backup.ChangedAt, record.Version{HLC: r.at.HLC - 1}.Moment().Format(time.RFC3339Nano))
	}
	for _, folder := range backup.Released {
		name := cmp.Or(folder, "*")
		r.Hint("leaving %s alone: it was released to Consul later, and the files don't have its keys of that time",
			output.Printable(name))
		r.unknown.Add(1, name)
	}
	for _, folder := range backup.AsInBackup {
		r.Hint("%s has the keys of %s, since ringkv backup -exclude has left out its changes", output.Printable(folder), backup.Name)
	}
	const excluded = "ringkv backup -exclude has left out the changes of %s. To restore those keys, name a backup in place of -at"
	if backup.Excluded.Contain(r.only) {
		return fmt.Errorf(excluded, output.Printable(r.only))
	}
	for _, folder := range backup.Excluded {
		r.Hint("leaving a folder alone: "+excluded, output.Printable(folder))
	}
	return nil
}

// tallyPointInTime tallies the keys of a point in time, and returns how many have a prefix.
func (r *restoreRun) tallyPointInTime(ctx context.Context, backup *backups.Copy, prefix string) (n int, _ error) {
	if err := r.remarkOnTime(backup); err != nil {
		return 0, err
	}
	keys, err := backup.Read(ctx, prefix)
	for err == nil {
		var e backups.Entry
		switch e, err = keys.Next(); {
		case err != nil:
		case e.Unknown == "":
			n++
			r.tally(e.Record)
		case r.selects(e.Key):
			r.unknown.Add(1, e.Key)
		}
		if e.IsFuture && r.selects(e.Key) {
			r.future.Add(1, e.Key)
		}
	}
	if err != io.EOF {
		return 0, err
	}
	if r.future.N > 0 {
		r.Hint("taking the values of %s for keys that a wrong clock has dated in the future: %s", backup.Name, r.future)
	}
	if r.newest && prefix == "" && backup.Keys > 2*n && !backup.HasOtherOwners {
		doubt := fmt.Sprintf("the changes after %s leave %d of its %d keys, so the cluster may have lost keys. For a state before "+
			"that, find its time with ringkv log -from, and add -at", backup.Name, n, backup.Keys)
		r.doubts = append(r.doubts, doubt)
		r.Hint("%s", doubt)
	}
	return n, nil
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
	return r.only == "" || key == r.only || (strings.HasSuffix(r.only, "/") && strings.HasPrefix(key, r.only))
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
	switch slashAdvice := r.WithName(r.only).LeadingSlashAdvice(); {
	case r.selected == 0 && r.unknown.N > 0:
		return r.errUnknown()
	case r.selected == 0 && r.only == "":
		return fmt.Errorf("%s has no keys. ringkv log -from shows when it had: name such a time in -at", r.subject())
	case r.selected == 0 && r.isFolder:
		return fmt.Errorf("%s has no key %s. For the folder, add a slash: -only %s", r.subject(),
			output.Printable(r.only), output.Printable(r.only+"/"))
	case r.selected == 0 && slashAdvice != "":
		return fmt.Errorf("%s has no key at %s%s", r.subject(), output.Printable(r.only), slashAdvice)
	case r.selected == 0 && !r.at.IsZero():
		return fmt.Errorf("%s has no key at %s. ringkv log -from shows when it had: name such a time in -at", r.subject(),
			output.Printable(r.only))
	case r.selected == 0:
		return fmt.Errorf("%s has no key at %s. To take an older backup, name it as PLACE/NAME",
			r.from.Name, output.Printable(r.only))
	case r.isFolder:
		r.Hint("-only %s selects that key, and not the folder %s", output.Printable(r.only), output.Printable(r.only+"/"))
	}
	return nil
}

// remark says what is missing.
func (r *restoreRun) remark(found backups.Contents) {
	about := found.About
	if found.Foreign {
		r.Hint("%s was not written by ringkv backup, or was compressed again, so only its compression is verified. If it "+
			"is an export that broke off, keys are missing", r.from.Name)
	}
	if about.InConsul != "" && slices.ContainsFunc(strings.Split(about.InConsul, ", "), r.mayOverlap) {
		r.Hint("%s doesn't have the keys that were in Consul: %s", r.subject(), output.Line(about.InConsul))
	}
	if about.NotOneMoment != "" {
		r.Hint("the keys of %s are not of one moment: %s", r.from.Name, output.Line(about.NotOneMoment))
	}
}

// verify is -check. A doubt doesn't fail it, since the files are whole.
func (r *restoreRun) verify(ctx context.Context) error {
	if err := r.findLatest(ctx); err != nil {
		return err
	}
	if r.at.IsZero() {
		contents, err := backups.Check(ctx, r.from, r.tally)
		if err != nil {
			return err
		}
		r.remark(contents)
		if err := r.checkSelection(); err != nil {
			return err
		}
		return r.printChecked(contents.Keys)
	}
	prefix := r.only
	if r.newest { // the result counts all keys
		prefix = ""
	}
	backup, keys, err := r.fetchKeys(ctx, prefix)
	if err != nil {
		return err
	}
	backup.Close()
	switch err := r.errUnknown(); {
	case err != nil:
		return err
	case r.newest:
		r.Inform("with the changes up to %s", cli.TimeWithZone(*r.at))
		return r.printChecked(keys)
	case r.JSON:
		return r.PrintJSON(map[string]any{"backup": backup.Name, "at": r.at.Moment(), "selected": r.selected})
	}
	return r.PrintSummary("%s: %s, from %s. Checked: whole.", r.subject(), output.Count(r.selected, "key"), backup.Name)
}

// printChecked prints the result of -check without -at.
func (r *restoreRun) printChecked(keys int) error {
	if r.JSON {
		result := map[string]any{"backup": r.from.Name, "keys": keys, "selected": r.selected}
		if !r.at.IsZero() {
			result["at"] = r.at.Moment()
		}
		return r.PrintJSON(result)
	}
	text := output.Count(keys, "key")
	if r.only != "" {
		text += fmt.Sprintf(", %d of them at %s", r.selected, output.Printable(r.only))
	}
	return r.PrintSummary("%s: %s. Checked: whole.", r.from.Name, text)
}
