package backupcmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/backups"
	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/input"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/record"
)

// This file has the part of ringkv backup that saves the changes since the last backup. The keys matter more, so a failure
// here doesn't keep them from being saved. The next backup then saves these changes, too.

// A changesRun saves the changes of one backup.
type changesRun struct {
	isWanted bool
	isAlone  bool // -changes-only
	excluded backups.Folders

	draft      *backups.ChangeDraft // the last attempt's change file, or nil
	saved      backups.SavedChanges
	err        error // why the last attempt has saved nothing
	cleanupErr error // why the replaced interim files stay
	// earlierGaps has the gaps before the files that end at a release to Consul. No later attempt or run finds those again.
	earlierGaps error
}

func (r *changesRun) defineFlags(flags *cli.Flags) {
	flags.BoolVar(&r.isWanted, "changes", true, "also save the changes since the last backup in PLACE, with their values, "+
		"authors and reasons. With -changes=false, restore -at and log -from have nothing for that time")
	flags.BoolVar(&r.isAlone, "changes-only", false, "save only the changes since the last run. The cost grows with the "+
		"changes, and not with the keys")
	flags.RepeatableFunc("exclude", "don't save the changes in this `folder`, such as one of heartbeats. The backup still has its keys, "+
		"but restore -at leaves them out. Repeat it for more folders", func(folder string) error {
		if !strings.HasSuffix(folder, "/") {
			return errors.New("name a folder, with its slash")
		}
		r.excluded = append(r.excluded, folder)
		return nil
	})
}

func (r *changesRun) close() {
	if r.draft != nil {
		r.draft.Close()
		r.draft = nil
	}
}

// noteRelease implements backups.ChangeSource.OnRelease.
func (b *backupRun) noteRelease(saved backups.SavedChanges) {
	b.Inform("%s, up to a release to Consul", describeChanges(saved))
	remarkOnLostValues(b.Console, saved)
	b.changes.earlierGaps = errors.Join(b.changes.earlierGaps, saved.ErrGap())
}

// retryLog calls read, which reads the cluster's log, again after a transient failure.
func (b *backupRun) retryLog(ctx context.Context, read func() error) error {
	b.Gateway.SetHeaderTimeout(authorizeTimeout)
	defer b.Gateway.SetHeaderTimeout(client.IdleTimeout)
	return b.Gateway.Retry(ctx, func() (bool, error) {
		err := read()
		if errors.Is(err, backups.ErrAuthorsUnavailable) {
			err = &client.Failure{Detail: err.Error(), Transient: true}
		}
		return false, err
	})
}

// draftChanges collects the change file that goes with a complete draft. The result is zero if there is no such file.
func (b *backupRun) draftChanges(ctx context.Context, about backups.Manifest) backups.FileSum {
	r := &b.changes
	r.close()
	r.err = nil
	if !r.isWanted || !b.isFromHistory || b.draft.Keys() == 0 {
		return backups.FileSum{}
	}
	from := backups.ChangeSource{Log: gatewayLog{gateway: b.Gateway, folders: about.Folders}, About: about, Future: b.future,
		Excluded: r.excluded, OnRelease: b.noteRelease}
	r.err = b.retryLog(ctx, func() (err error) {
		r.close()
		r.draft, err = b.draft.DraftChanges(ctx, b.place, from)
		return err
	})
	if r.err != nil {
		r.close()
		return backups.FileSum{}
	}
	return r.draft.File
}

// publishChanges stores the change file of a backup that is stored, and deletes the interim files that it replaces.
func (b *backupRun) publishChanges(ctx context.Context) {
	r := &b.changes
	if r.draft == nil {
		return
	}
	publish := func() error { return r.draft.Publish(ctx) }
	r.err = b.retryLog(ctx, publish)
	if blobstore.IsFull(r.err) && b.keepDays > 0 {
		// The prune at the end of the run reports a failure.
		if deleted, _ := backups.FreeSpace(ctx, b.place, nil, b.retentionTime(), b.keepDays); deleted > 0 {
			b.Hint("%v: deleted %s", r.err, output.Count(deleted, "expired file"))
			r.err = b.retryLog(ctx, publish)
		}
	}
	if r.err != nil {
		return
	}
	r.saved = r.draft.SavedChanges
	deleted, err := r.draft.RemoveInterims(ctx)
	if deleted > 0 {
		b.Inform("deleted %s, whose changes are in %s", output.Count(deleted, "interim file"), r.saved.File.Name)
	}
	if errors.Is(err, fs.ErrPermission) { // the place may forbid deletions on purpose
		b.Hint("the replaced interim files stay: %v", err)
	} else {
		r.cleanupErr = err
	}
}

// failure returns the error for the end of a backup that is whole, or nil.
func (r *changesRun) failure() error {
	if r.err != nil {
		return fmt.Errorf("the backup is whole, but the changes since the last one aren't saved: %w. The next "+
			"backup saves them if the nodes' history still has them. To go without, add -changes=false", r.err)
	}
	if err := errors.Join(r.saved.ErrGap(), r.cleanupErr); err != nil {
		return fmt.Errorf("the backup is whole, but %w", err)
	}
	return nil
}

// remarkOnChanges says what a backup has saved besides the keys.
func remarkOnChanges(console *output.Console, s backups.SavedChanges) {
	if s.File.Name != "" {
		console.Inform("%s", describeChanges(s))
	}
	if s.Reread {
		console.Inform("saved some earlier changes again, since a write may have taken effect after the last backup had read its time")
	}
	remarkOnLostValues(console, s)
}

func describeChanges(s backups.SavedChanges) string {
	return fmt.Sprintf("%s: %s since %s", s.File.Name, output.Count(s.Changes, "change"), output.ShortTime(s.From))
}

func remarkOnLostValues(console *output.Console, s backups.SavedChanges) {
	if s.NoValues.N > 0 {
		console.Inform("saved %s without the value, which was erased or dropped, such as one of %s",
			output.Count(s.NoValues.N, "change"),
			output.Printable(s.NoValues.First))
	}
}

// A gatewayLog is a backups.Log.
type gatewayLog struct {
	gateway *client.Client
	folders json.RawMessage // the owners that the log is about: see OwnerTable.Folders
	// isSnapshot makes each log have all of a transaction, or none. The export of a backup has seen to that already.
	isSnapshot bool
}

// Changes implements backups.Log. The error is errFolderMoved if the log may lack a part of some folder.
func (l gatewayLog) Changes(ctx context.Context, r backups.LogRequest, do func([]byte, time.Time) error) error {
	err := l.read(ctx, r, do)
	table, tableErr := keyspace.ReadOwnerTable(ctx, l.gateway)
	if tableErr != nil {
		return tableErr
	} else if !bytes.Equal(table.Folders, l.folders) {
		return errFolderMoved
	}
	return err
}

func (l gatewayLog) read(ctx context.Context, r backups.LogRequest, do func([]byte, time.Time) error) error {
	progress := output.Begin(ctx, output.Phase{Name: "reading the history", Unit: "line"})
	defer progress.Finish()
	query := url.Values{"values": {strconv.Itoa(input.MaxValue)}}
	if !r.WithUnchanged {
		query.Set("changed", "")
	}
	if !r.Since.IsZero() {
		query.Set("since", record.At(r.Since).String())
		query.Set("past-owners", "")
	}
	if l.isSnapshot {
		query.Set("snapshot", "")
	}
	resp, err := l.gateway.Fetch(ctx, client.Request{Path: "/log/", Key: r.Folder, Query: query})
	if err != nil {
		return asTooOld(err)
	}
	begins, err := time.Parse(time.RFC3339, resp.Header.Get("Ringkv-Since"))
	if err != nil {
		begins = r.Since
	}
	return client.EachLine(resp, func(line []byte) error {
		progress.Add(1)
		return do(line, begins)
	})
}

// Owners implements backups.Log.
func (l gatewayLog) Owners(ctx context.Context, since time.Time) ([]json.RawMessage, error) {
	var response struct{ Owners []json.RawMessage }
	request := client.Request{Path: "/cut", Query: url.Values{"owners-since": {since.UTC().Format(time.RFC3339)}}}
	if err := l.gateway.Call(ctx, request, &response); err != nil {
		return nil, asTooOld(err)
	}
	if len(response.Owners) == 0 { // a gateway of 0.13 has no history of all keys from before a move
		return nil, &backups.TooOld{Begins: backups.LastMove(l.folders)}
	}
	for i, indented := range response.Owners {
		compact, err := json.Marshal(indented) // files have the same scope only if these bytes equal those in the table
		if err != nil {
			return nil, err
		}
		response.Owners[i] = compact
	}
	return response.Owners, nil
}

// asTooOld returns a *backups.TooOld if a request has failed because the history begins later, and otherwise err.
func asTooOld(err error) error {
	if f := client.FailureOf(err); f.Status == http.StatusGone && !f.Since.IsZero() {
		return &backups.TooOld{Begins: f.Since, Partial: f.Partial}
	}
	return err
}
