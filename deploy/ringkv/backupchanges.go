package main

import (
	"context"
	"errors"
	"flag"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/backups"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/input"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/record"
)

// This file has the part of ringkv backup that saves the changes since the last backup. The keys matter more, so a failure
// here doesn't keep them from being saved. The next backup then saves these changes, too.

// A changesRun saves the changes of one backup.
type changesRun struct {
	isWanted bool
	excluded backups.Folders

	saved backups.SavedChanges
	err   error // why the last attempt has saved nothing
}

func (r *changesRun) defineFlags(flags *flag.FlagSet) {
	flags.BoolVar(&r.isWanted, "changes", true, "also save the changes since the last backup in PLACE, with their values, "+
		"authors and reasons. With -changes=false, restore -at and log -from have nothing for that time")
	flags.Func("exclude", "don't save the changes in this `folder`, such as one of heartbeats. The backup still has its keys, "+
		"but restore -at leaves them out. Repeat it for more folders", func(folder string) error {
		if !strings.HasSuffix(folder, "/") {
			return errors.New("name a folder, with its slash")
		}
		r.excluded = append(r.excluded, folder)
		return nil
	})
}

// saveChanges stores the change file that goes with a complete draft.
func (b *backupRun) saveChanges(ctx context.Context, about backups.Manifest) {
	r := &b.changes
	r.saved, r.err = backups.SavedChanges{}, nil
	if !r.isWanted || !b.isFromHistory || b.draft.Keys() == 0 {
		return
	}
	b.gateway.SetHeaderTimeout(authorizeTimeout)
	defer b.gateway.SetHeaderTimeout(client.IdleTimeout)
	r.err = b.gateway.Retry(ctx, func() (_ bool, err error) {
		r.saved, err = b.draft.SaveChanges(ctx, b.place, gatewayLog{b.gateway}, about, b.future)
		if errors.Is(err, backups.ErrAuthorsUnavailable) {
			err = &client.Failure{Answer: client.Answer{Detail: err.Error()}, Transient: true}
		}
		return false, err
	})
}

// remark says what was saved, and what is missing.
func (r *changesRun) remark() {
	s := r.saved
	if r.err != nil {
		return
	}
	if s.File.Name != "" {
		inform("%s: %s since %s", s.File.Name, count(s.Changes, "change"), shortTime(s.From))
	}
	if s.Unlisted != nil {
		hint("no changes are saved, since the last backup can't be found: %v. Allow that, or add -changes=false", s.Unlisted)
	}
	if s.Reread {
		inform("saved some earlier changes again, since a write may have taken effect after the last backup had read its time")
	}
	if !s.GapFrom.IsZero() {
		hint("the nodes' history doesn't reach back to the last backup, so the changes between %s and %s aren't saved, and "+
			"no time in that gap can be restored. Unless keys moved from Consul into ringkv then, back up more often, or "+
			"raise -history or -history-size", shortTime(s.GapFrom), shortTime(s.From))
	}
	if s.NoValues.N > 0 {
		inform("saved %s without the value, which was erased or dropped, such as one of %s", count(s.NoValues.N, "change"),
			printable(s.NoValues.First))
	}
}

// A gatewayLog is a backups.Log.
type gatewayLog struct{ gateway *client.Client }

// Changes implements backups.Log.
func (l gatewayLog) Changes(ctx context.Context, since time.Time, do func([]byte, time.Time) error) error {
	progress := output.Begin(ctx, output.Phase{Name: "reading the history", Unit: "line"})
	defer progress.Finish()
	query := url.Values{"changed": {""}, "values": {strconv.Itoa(input.MaxValue)}}
	if !since.IsZero() {
		query.Set("since", record.At(since).String())
	}
	resp, err := l.gateway.Fetch(ctx, client.Request{Path: "/log/", Query: query})
	if f, failed := errors.AsType[*client.Failure](err); failed && f.Status == http.StatusGone && !f.Since.IsZero() {
		return &backups.TooOld{Begins: f.Since, Partial: f.Partial}
	} else if err != nil {
		return err
	}
	if begins, err := time.Parse(time.RFC3339, resp.Header.Get("Ringkv-Since")); err == nil {
		since = begins
	}
	return client.EachLine(resp, func(line []byte) error {
		progress.Add(1)
		return do(line, since)
	})
}
