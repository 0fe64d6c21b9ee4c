// Package historycmd has the commands of the history: log, diff, undo and erase. events.go reads the log for them.
package historycmd

import (
	"context"
	"errors"
	"net/url"

	"ringkv/deploy/ringkv/internal/backups"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/hashring/protocol/record"
)

var Log = cli.Command{
	Name: "log", Args: "[KEY]", About: "shows the history of KEY, or of all keys in a folder",
	JSON: "print each change as a JSON object on one line. With -since and without -by, each key begins with its state at " +
		"that time",
	More: `
  ringkv log app/db/host
  ringkv log -p app/db.yml
  ringkv log -sort time -since 14:00 -until 14:30 app/
  ringkv log -by deploy-pipeline -since 7d
  ringkv log -from s3://backups/prod -since 90d app/limit

A folder ends in a slash. Without KEY, all keys are shown. Each line has the time, the kind
of change, the size, the key, who made the change, and the beginning of the value. If any of
the changes has a reason, which -m gives, that is the last column. The author is shown as
the description of the client's token, if any, and the client's address, or as - if unknown.
Lines are grouped by key, oldest first, unless you add -sort time. The kind of change is
lock if a session acquired the key, and unlock if the key was freed. A value that the nodes
have dropped from history shows as (dropped), and as (withheld) if the token has only
key:read on its key.

Standard error says where the history begins, unless -since names a later time. Of the
time before that, the log has only the last write of each key that still existed.

With -from, the log is read from the change files of ringkv backup, and needs no cluster. It
has only the keys that have changed. If the requested time has a gap, or a file is missing
or altered, standard error names that, the rest is printed, and the exit status is 1.

To roll back the change of one line, run ringkv undo -change TIME KEY.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		view := newLogView(flags)
		saved := newSavedLog(flags, view)
		flags.OfflineIf(func() bool { return flags.Given("from") })
		return func(ctx context.Context, c cli.Call) error {
			if c.Gateway == nil {
				return saved.print(ctx, c)
			} else if err := saved.checkUnused(); err != nil {
				return err
			}
			return view.print(ctx, c, &clusterLog{Call: c})
		}
	},
	CheckArgs: backups.RejectPrivateKeys, HasDiffs: true, NoMeans: "neither the cluster nor its history has KEY",
}

// A clusterLog is the logSource for the history that the nodes retain.
type clusterLog struct{ cli.Call }

func (l *clusterLog) eachLine(ctx context.Context, since record.Version, do func(line []byte) error) error {
	return l.readRetained(since, func(since record.Version) error {
		resp, err := openLog(ctx, l.Call, since, url.Values{orFounding: {""}})
		if err != nil {
			return err
		}
		hintLateStart(l.Call, since)
		return client.EachLine(resp, do)
	})
}

func (l *clusterLog) eachEvent(ctx context.Context, since record.Version, do func(keyspace.Event) error) error {
	return l.readRetained(since, func(since record.Version) error {
		return eachEvent(ctx, l.Call, since, asItComes, url.Values{}, do)
	})
}

// readRetained reads the log after since, or all of it if the history doesn't reach back that far. In that case, and if
// since is zero, it says where the log begins. read must fail with a TooOldError only before its first line.
func (l *clusterLog) readRetained(since record.Version, read func(since record.Version) error) error {
	err := read(since)
	old, isTooOld := errors.AsType[*keyspace.TooOldError](err)
	if isTooOld && !old.IsPartial && !since.IsZero() {
		err = read(record.Version{})
	}
	start, isPartial := l.Gateway.LogStart()
	switch {
	case err != nil, isPartial, start.IsZero(): // hintLateStart has said where a partial log begins
	case isTooOld:
		l.Hint("the history of these keys begins only at %s%s. Of earlier changes, this log has only the last write of "+
			"each key that existed then", cli.TimeWithZone(record.At(start)), old.Cause())
	case since.IsZero():
		l.Inform("the history of these keys begins at %s", cli.TimeWithZone(record.At(start)))
	}
	return err
}

func (l *clusterLog) explainEmpty(ctx context.Context, since record.Version) error {
	return explainEmptyHistory(ctx, l.Call, since, 0, nil)
}
