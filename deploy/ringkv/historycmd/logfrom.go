package historycmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"ringkv/deploy/ringkv/internal/backups"
	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

// This file has ringkv log -from, which reads the change files of a place, and needs no cluster.

// A savedLog is the logSource for the changes that ringkv backup has saved.
type savedLog struct {
	cli.Call
	view       *logView
	where      *string
	identities *[]string
	useRole    *bool

	from    backups.Source
	covered backups.Coverage
}

// newSavedLog defines -from, and the flags that go with it.
func newSavedLog(flags *cli.Flags, view *logView) *savedLog {
	return &savedLog{view: view, identities: backups.IdentityFlag(flags), useRole: backups.S3RoleFlag(flags),
		where: flags.String("from", "", "read the changes that ringkv backup has saved in this `place`, a folder or "+
			"s3://BUCKET/FOLDER, instead of a cluster's history")}
}

// checkUnused returns an error if a flag is given that needs -from.
func (l *savedLog) checkUnused() error {
	if len(*l.identities) > 0 || *l.useRole {
		return &settings.UsageError{Problem: "-identity or -s3-role goes with -from: name the place of the backups"}
	}
	return nil
}

// print prints the log. It fails afterwards if the place lacks some of the requested time.
func (l *savedLog) print(ctx context.Context, c cli.Call) (err error) {
	l.Call = c
	if l.from.Identities, err = backups.ReadIdentities(*l.identities...); err != nil {
		return &settings.UsageError{Problem: "-identity: " + err.Error()}
	}
	if l.from.Place, err = blobstore.Open(c.Console, *l.where, *l.useRole); err != nil {
		return &settings.UsageError{Problem: "-from: " + err.Error()}
	}
	err = l.view.print(ctx, c, l)
	if len(l.covered.Holes) == 0 {
		return err
	}
	const maxNamed = 20 // a wrong key fails for each file
	for _, hole := range l.covered.Holes[:min(len(l.covered.Holes), maxNamed)] {
		l.Hint("%v", hole)
	}
	if more := len(l.covered.Holes) - maxNamed; more > 0 {
		l.Hint("… and %d more", more)
	}
	return errors.Join(err, errors.New("this log is incomplete. For the times before or after, add -until or -since"))
}

// read calls do with each line, and says what the place covers.
func (l *savedLog) read(ctx context.Context, since record.Version, do func(line []byte) error) (err error) {
	until := *l.view.until
	l.covered, err = backups.ReadLog(ctx, l.from, backups.LogQuery{Name: l.Arg(), Since: since, Until: until}, do)
	if err != nil {
		return err
	}
	from, to := record.At(l.covered.From), record.At(l.covered.To)
	span := fmt.Sprintf("%s has the changes from %s to %s", l.from.Place, cli.TimeWithZone(from), cli.TimeWithZone(to))
	switch {
	case len(l.covered.Holes) > 0:
		l.Inform("%s, with gaps", span)
	case !to.After(since), !until.IsZero() && !until.After(from):
		return fmt.Errorf("%s, and none of the requested time", span)
	case !since.IsZero() && from.After(since), until.After(to):
		l.Hint("%s, which is only a part of the requested time", span)
	default:
		l.Inform("%s", span)
	}
	const excluded = "ringkv backup -exclude has left out some or all changes of %s"
	if l.covered.Excluded.Contain(l.Arg()) {
		l.covered.Holes = append(l.covered.Holes, fmt.Errorf(excluded, output.Printable(l.Arg())))
	} else if len(l.covered.Excluded) > 0 {
		l.Hint(excluded, output.Printable(strings.Join(l.covered.Excluded, ", ")))
	}
	return nil
}

func (l *savedLog) eachLine(ctx context.Context, since record.Version, do func(line []byte) error) error {
	return l.read(ctx, since, func(line []byte) error { return do(withoutValue(line)) })
}

// expiresMember matches the member of a line that /log/ also sends without a value.
var expiresMember = regexp.MustCompile(`,"expires":\d+`)

// withoutValue returns a line as /log/ sends it without ?values. The members of the value come last, and within a string
// their quotes would be escaped.
func withoutValue(line []byte) []byte {
	start, value, hasValue := bytes.Cut(line, []byte(`,"value`))
	if !hasValue {
		return line
	}
	return bytes.Join([][]byte{start, expiresMember.Find(value), []byte("}\n")}, nil)
}

func (l *savedLog) eachEvent(ctx context.Context, since record.Version, do func(keyspace.Event) error) error {
	return l.read(ctx, since, client.Decoding(func(e keyspace.Event) error {
		e.Dropped = e.IsPut() && e.Value == nil && e.ValueBase64 == nil // there is no gateway to ask for it
		return do(e)
	}))
}

func (l *savedLog) explainEmpty(context.Context, record.Version) error {
	if len(l.covered.Holes) > 0 { // the changes may be in those
		return nil
	}
	l.Inform("%s has no change of %s in that time%s%s", l.from.Place, output.Printable(l.Arg()), l.LeadingSlashAdvice(),
		l.FolderAdvice())
	return nil
}
