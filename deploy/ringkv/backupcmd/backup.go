// Package backupcmd has the commands backup, restore, export and import. Package backups has the files of a backup.
package backupcmd

import (
	"bytes"
	"cmp"
	"context"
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
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

var Backup = cli.Command{
	Name: "backup", Args: "PLACE", About: "saves all keys to a folder or to S3, and verifies the copy",
	JSON: "print the backup's name, time and number of keys as a JSON object",
	More: `
  ringkv backup /var/backups/ringkv
  ringkv backup -keep-days 30 -encrypt-to age1... s3://backups/prod
  ringkv backup -changes-only -keep-days 30 -encrypt-to age1... s3://backups/prod

PLACE is a folder or s3://BUCKET/FOLDER. Give each cluster its own PLACE. backup writes a
snapshot of the keys to a new file there, reads the file back to verify it, and then records
the backup for ringkv status and the backup alert. After an error, no older backup is
deleted, except that -keep-days deletes expired ones if there is no space for the new one.
Memory doesn't grow with the number of keys, but TMPDIR needs space for a copy of the
file. If the nodes keep no history, the backup isn't a snapshot, and its output says so.

The token needs key:read on all keys, or key:list under Consul's list policy, and key:write on
.ringkv/backup. A backup doesn't include locks, keys that are deleted when their session ends, or
keys that are stored in Consul.

If PLACE has an earlier backup of the cluster, a second file, changes-FROM-TO.log.gz, gets all
changes since then, for restore -at and log -from. It has the same encryption, and also holds
values that existed only between two backups. If the changes can't be saved, the backup is still
made, the exit status is 1, and the next backup saves them. The exit status is also 1 if the nodes'
history doesn't reach back far enough, which leaves a gap.

-changes-only is for a schedule of every minute. It stores a small interim file, which the next
backup's change file replaces. If PLACE has no backup to which the changes can be applied,
it makes one.

backup creates the folder, but rejects a name that looks like a mistake, such as host:path.
A killed backup may leave a file .part-* there, which a backup removes a day later. S3 takes
AWS_ENDPOINT_URL, AWS_REGION, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Two backups of the
same second are sure to be kept apart only if the service supports If-None-Match.

An encrypted backup's name ends in .age, and its copy in TMPDIR is encrypted too. For a file
of public keys, write -encrypt-to "$(cat FILE)". Post-quantum keys can't be mixed with other
keys. SSH keys and age's plugins are not supported. If the newest backup in PLACE is encrypted,
backup stores nothing there without -encrypt-to.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		var b backupRun
		var publicKeys []string // parsed later, since the flag package would print a mistaken private key
		flags.RepeatableFunc("encrypt-to", "encrypt the backup for these comma-separated age public `keys`. A restore needs "+
			"one of the matching private keys", func(list string) error {
			publicKeys = append(publicKeys, list)
			return nil
		})
		flags.Func("keep-days", "after the backup, delete backups that are older than this many `days`. Of the "+
			"other backups that are older than a day, keep only the first of each day (UTC). The last good backup "+
			"of an earlier cluster stays, and so does the last one that is more than twice as large as the new "+
			"backup. Change files, and the backups that they need, stay for all of those days. "+
			"Without this flag, only replaced interim files are deleted",
			func(text string) error {
				days, err := strconv.ParseUint(text, 10, 16)
				if b.keepDays = int(days); err != nil || days == 0 {
					return errors.New("want a number of days from 1 to 65535")
				}
				return nil
			})
		b.changes.defineFlags(flags)
		useRole := backups.S3RoleFlag(flags)
		return func(ctx context.Context, c cli.Call) (err error) {
			if publicKeys != nil {
				if b.recipients, err = backups.ParseRecipients(strings.Join(publicKeys, ",")); err != nil {
					return &settings.UsageError{Problem: "-encrypt-to: " + err.Error()}
				}
			}
			if b.place, err = blobstore.Open(c.Console, c.Arg(), *useRole); err != nil {
				return &settings.UsageError{Problem: err.Error()}
			}
			b.Call = c
			if b.changes.isAlone {
				err = b.runInterim(ctx)
			} else {
				err = b.run(ctx)
			}
			return errors.Join(b.changes.earlierGaps, err)
		}
	},
	Writes: true, CheckArgs: backups.RejectPrivateKeys,
}

const (
	// backupAttempts limits how often a backup starts over because another one has taken its name, or
	// a folder has moved.
	backupAttempts = 5
	// authorizeTimeout limits the wait for the first key. Before a gateway sends any, it checks a token
	// against all keys, which takes minutes for millions of them.
	authorizeTimeout = 30 * time.Minute
)

// A backupRun is one invocation of ringkv backup.
type backupRun struct {
	cli.Call
	place      blobstore.Place
	recipients backups.Recipients
	keepDays   int // 0 keeps all

	isFirst      bool // the cluster knows of no backup, as after it was lost and founded again
	note         backupNote
	draft        *backups.Draft  // the draft of the last attempt, which is closed when that ends
	ephemeral    output.SomeKeys // were left out, since they end with their sessions
	notOneMoment string          // why the keys are not of one moment; empty if they are

	changes       changesRun
	isFromHistory bool           // all keys were read as of the backup's time
	future        record.Version // see asof.Cut
}

// begin reads the note on the last backup, and checks that this run keeps up the place's encryption.
func (b *backupRun) begin(ctx context.Context) (err error) {
	b.note, err = keyspace.ReadOwnKey[backupNote](ctx, b.Gateway, record.BackupKey)
	if err != nil {
		return b.readError(err)
	}
	b.isFirst = b.note.Name == ""
	if len(b.recipients) > 0 {
		return nil
	}
	return backups.CheckPlain(ctx, b.place, b.note.Name, time.Now())
}

func (b *backupRun) run(ctx context.Context) error {
	defer b.changes.close()
	err := b.begin(ctx)
	last := b.note
	for attempt := 1; err == nil; attempt++ {
		err = b.save(ctx)
		if blobstore.IsFull(err) && b.keepDays > 0 {
			err = b.saveAfterFreeingSpace(ctx, err)
		}
		if attempt == backupAttempts || (!errors.Is(err, fs.ErrExist) && !errors.Is(err, errFolderMoved)) {
			break
		} else if errors.Is(err, fs.ErrExist) {
			err = fmt.Errorf("%s has another backup of the same second", b.place)
		}
		b.Hint("%v: starting over", err)
		err = nil
	}
	if err != nil {
		return fmt.Errorf("the backup has failed: %w", err)
	}
	b.publishChanges(ctx)
	if last.Time.After(b.note.Time) {
		b.Hint("the earlier backup %s has a later timestamp than this one, so the cluster's clock is or was wrong. "+
			"restore PLACE takes the latest name", output.Printable(last.Name))
	}
	if b.ephemeral.N > 0 {
		b.Inform("left out keys that are deleted when their session ends: %s", b.ephemeral)
	}
	remarkOnChanges(b.Console, b.changes.saved)
	if err := b.printResult(); err != nil {
		return err
	}
	if err := putJSON(ctx, b.Gateway, "/kv/"+record.BackupKey, b.note); err != nil {
		return fmt.Errorf("the backup is whole, but the cluster doesn't know of it, and no older one was "+
			"deleted: put %s: %w", record.BackupKey, err)
	}
	if b.keepDays > 0 {
		err = b.prune(ctx)
	}
	return errors.Join(err, b.changes.failure())
}

// prune carries out -keep-days.
func (b *backupRun) prune(ctx context.Context) error {
	pruned, err := backups.Prune(ctx, backups.Source{Place: b.place, Name: b.note.Name}, b.retentionTime(), b.keepDays)
	if pruned.Deleted > 0 {
		b.Inform("deleted %s", output.Count(pruned.Deleted, "older backup"))
	}
	if pruned.DeletedChanges > 0 {
		b.Inform("deleted %s", output.Count(pruned.DeletedChanges, "expired change file"))
	}
	for _, kept := range pruned.Larger {
		b.Hint("keeping %s, which is more than twice as large as this backup, in keys or bytes. If the cluster has "+
			"lost keys, restore it. Otherwise delete it", kept)
	}
	for _, kept := range pruned.Predecessors {
		b.Hint("keeping %s until you delete it: it may be the last good backup of a cluster that used this place before", kept)
	}
	if err != nil {
		return fmt.Errorf("the backup is whole, but -keep-days has failed: %w", err)
	}
	return nil
}

// retentionTime returns the time from which -keep-days counts back. Of two clocks, the earlier one deletes less.
func (b *backupRun) retentionTime() time.Time {
	here := time.Now()
	if !here.Add(cli.MaxClockDifference).Before(b.note.Time) {
		return b.note.Time
	}
	b.Hint("the cluster's clock is %s ahead of this machine's: -keep-days goes by this machine's",
		b.note.Time.Sub(here).Round(time.Second))
	return here
}

// saveAfterFreeingSpace deletes expired backups, and tries once more. Otherwise no backup would ever succeed in a full
// volume. It starts over, since TMPDIR may be on that volume, too.
func (b *backupRun) saveAfterFreeingSpace(ctx context.Context, full error) error {
	deleted, err := backups.FreeSpace(ctx, b.place, b.draft, b.retentionTime(), b.keepDays)
	if deleted > 0 {
		b.Hint("%v: deleted %s", full, output.Count(deleted, "expired file"))
	}
	switch {
	case err != nil:
		return fmt.Errorf("%w, and -keep-days can't free any: %w", full, err)
	case deleted == 0:
		return fmt.Errorf("%w. No backup that may be deleted has expired: add space, or lower -keep-days", full)
	}
	return b.save(ctx)
}

func (b *backupRun) printResult() error {
	if b.JSON {
		return b.PrintJSON(struct {
			backupNote
			Snapshot bool   `json:"snapshot"`
			Changes  string `json:"changes,omitempty"` // the name of the change file
		}{b.note, b.notOneMoment == "", b.changes.saved.File.Name})
	}
	moment := " of one moment"
	if b.notOneMoment != "" {
		moment = ", not of one moment: " + b.notOneMoment
	}
	return b.PrintSummary("%s: %s%s. Read back: whole.", b.note.Name, output.Count(b.note.Keys, "key"), moment)
}

func (b *backupRun) readError(err error) error {
	return fmt.Errorf("read the keys through the gateway %s: %w", b.Gateway, err)
}

var errFolderMoved = errors.New("a folder has moved between Consul and ringkv meanwhile")

// save exports all keys into a new file of the place, fills in the note, and drafts the change file.
func (b *backupRun) save(ctx context.Context) error {
	draft, err := backups.NewDraft(b.recipients)
	if err != nil {
		return err
	}
	defer draft.Close()
	b.draft = draft
	b.Gateway.ForgetLeftOut()
	var before, after keyspace.OwnerTable
	if before, err = keyspace.ReadOwnerTable(ctx, b.Gateway); err == nil {
		b.ephemeral = output.SomeKeys{}
		err = b.export(ctx, before)
	}
	if err == nil {
		after, err = keyspace.ReadOwnerTable(ctx, b.Gateway)
	}
	if err != nil {
		return b.readError(err)
	} else if !bytes.Equal(before.Folders, after.Folders) { // the export may have a part of that folder
		return errFolderMoved
	}
	if b.note.Keys, b.note.InConsul = draft.Keys(), b.Gateway.LeftOut() != ""; b.isFirst {
		b.note.First = b.note.Time
	}
	about := backups.Manifest{Cluster: b.Gateway.ClusterID(ctx), Time: b.note.Time, NotOneMoment: b.notOneMoment,
		InConsul: b.Gateway.LeftOut(), Folders: after.Folders, FirstBackup: b.note.First}
	about.Changes = b.draftChanges(ctx, about)
	if errors.Is(b.changes.err, errFolderMoved) {
		return errFolderMoved
	}
	b.note.Name, err = draft.Publish(ctx, b.place, about)
	return err
}

// cut asks the gateway what to read. The nodes' versions decide that. By this machine's clock, a backup
// could lack recent writes, or get a name that makes all other backups look old.
func (b *backupRun) cut(ctx context.Context, query url.Values) (cut asof.Cut, err error) {
	err = b.Gateway.Call(ctx, client.Request{Path: "/cut", Query: query}, &cut)
	return cut, err
}

// cutAfter returns a cut that is later than previous. It is also over a second later than the last move of a folder, so that
// one change file can end at a release, and another at the cut.
func (b *backupRun) cutAfter(ctx context.Context, previous time.Time, table keyspace.OwnerTable) (asof.Cut, error) {
	const maxPauses = 2 // only a move that a wrong clock has dated needs more
	earliest := backups.LastMove(table.Folders).Add(time.Second)
	for pauses := 0; ; pauses++ {
		cut, err := b.cut(ctx, url.Values{"previous": {previous.UTC().Format(time.RFC3339)}})
		if err != nil || cut.Time.After(earliest) || pauses == maxPauses {
			return cut, err
		}
		poll.Pause(ctx, time.Second)
	}
}

// export adds the keys as of one moment, which it notes. Where those can't be had, it takes the present
// ones. Either way they have all writes that were acknowledged before.
func (b *backupRun) export(ctx context.Context, table keyspace.OwnerTable) error {
	e := client.Export{Gateway: b.Gateway, Bar: output.BeginReading(ctx, "", nil)}
	defer e.Bar.Finish()
	b.Gateway.SetHeaderTimeout(authorizeTimeout)
	defer b.Gateway.SetHeaderTimeout(client.IdleTimeout)
	// The note has the time of the last backup, or of the last attempt. This one needs another name.
	cut, err := b.cutAfter(ctx, b.note.Time, table)
	b.note.Time, b.notOneMoment = cut.Time, ""
	if err == nil && !cut.NoHistory {
		b.draft.ExpectChanges(cut.Time, b.changes.excluded)
		err = b.exportCut(ctx, &e, cut)
	}
	b.isFromHistory, b.future = err == nil && !cut.NoHistory, cut.Future
	switch f := client.FailureOf(err); {
	case cut.NoHistory, f.Status == http.StatusGone:
		b.notOneMoment = "the nodes' history doesn't cover it"
	case client.LacksRoute(err):
		b.notOneMoment = "the gateway can't export a point in time"
		b.note.Time = cmp.Or(f.Date, time.Now()).UTC().Truncate(time.Second).Add(time.Second)
		if err := b.Gateway.CheckIsGateway(ctx); err != nil {
			return err
		}
	default:
		return err
	}
	poll.Pause(ctx, time.Second) // so that the next backup gets another name
	e.At, e.Future = "", ""
	return b.addRest(ctx, &e)
}

// addRest adds the remaining keys of an export to the draft.
func (b *backupRun) addRest(ctx context.Context, e *client.Export) error {
	return client.ForEach(e.Lines(ctx), func(line client.ExportLine) error {
		if line.EndsWithSession { // restored without it, the key would stay for ever
			b.ephemeral.Add(1, keyOf(line))
			return nil
		}
		return b.draft.Add(line.Text)
	})
}

// exportCut exports the keys of a cut, and finds out whether they are of one moment.
func (b *backupRun) exportCut(ctx context.Context, e *client.Export, cut asof.Cut) error {
	if !cut.Future.IsZero() {
		e.Future = cut.Future.String()
	}
	e.At = cut.Time.Format(time.RFC3339)
	if err := b.addRest(ctx, e); err != nil || e.Future == "" {
		return err
	}
	after, err := b.cut(ctx, url.Values{"future": {e.Future}})
	if err == nil && after.Digest != cut.Digest {
		b.notOneMoment = "keys that a wrong clock has dated in the future have changed meanwhile"
	}
	return err
}
