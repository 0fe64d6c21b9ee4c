package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"

	"ringkv/deploy/ringkv/internal/backups"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/hashring/protocol/record"
)

// This file has ringkv backup -changes-only. It takes all flags of a backup, so that both schedules share one setting.

// maxBackupsPerHour keeps -changes-only from making a backup each minute if that never helps: see backups.CountDeadEnds.
const maxBackupsPerHour = 3

// runInterim saves the changes since the last run. If they have no base, it goes on with a backup.
func (b *backupRun) runInterim(ctx context.Context) error {
	if !b.changes.isWanted {
		return b.printInterim(backups.SavedChanges{}, "nothing is saved, because of -changes=false.")
	}
	saved, about, err := b.saveInterim(ctx)
	if err != nil {
		return fmt.Errorf("the changes aren't saved: %w", err)
	}
	gap := saved.ErrGap()
	switch {
	case saved.LacksBase:
		remarkOnChanges(b.Console, saved.SavedChanges)
		return errors.Join(gap, b.makeBase(ctx, about))
	case saved.File.Name == "":
		return errors.Join(gap, b.printInterim(saved.SavedChanges, "nothing has changed since the last backup."))
	}
	remarkOnLostValues(b.Console, saved.SavedChanges)
	return errors.Join(gap, b.printInterim(saved.SavedChanges, describeChanges(saved.SavedChanges)+". Read back: whole."))
}

// makeBase makes the backup that later changes can be applied to.
func (b *backupRun) makeBase(ctx context.Context, about backups.Manifest) error {
	deadEnds, err := backups.CountDeadEnds(ctx, b.place, about)
	if err != nil {
		return fmt.Errorf("the changes aren't saved: %w", err)
	}
	if deadEnds >= maxBackupsPerHour {
		return fmt.Errorf("%s has no backup to which the latest changes can be applied, although this cluster has made %d "+
			"or more in the last hour: run ringkv backup without -changes-only", b.place, deadEnds)
	}
	b.Inform("making a backup, since %s has none of this cluster to which the latest changes can be applied", b.place)
	return b.run(ctx)
}

func (b *backupRun) printInterim(saved backups.SavedChanges, summary string) error {
	if !b.JSON {
		return b.PrintSummary("%s", summary)
	}
	return b.PrintJSON(struct {
		Time    time.Time `json:"time,omitzero"`
		Changes string    `json:"changes,omitempty"` // the name of the change file
	}{b.note.Time, saved.File.Name})
}

// saveInterim stores the file, and starts over if a folder moves meanwhile. about describes the cluster at the file's end.
func (b *backupRun) saveInterim(ctx context.Context) (saved backups.Interim, about backups.Manifest, err error) {
	if err := b.begin(ctx); err != nil {
		return saved, about, err
	}
	defer b.Gateway.ForgetLeftOut() // the backups name the keys that are Consul's
	lastBackup := b.note.Time
	for attempt := 1; ; attempt++ {
		from, err := b.findInterimEnd(ctx, lastBackup)
		if err != nil {
			return saved, about, b.readError(err)
		}
		b.note.Time = from.About.Time
		err = b.retryLog(ctx, func() (err error) {
			saved, err = backups.SaveInterim(ctx, b.place, b.recipients, from)
			return err
		})
		if !errors.Is(err, errFolderMoved) || attempt == backupAttempts {
			return saved, from.About, err
		}
	}
}

// findInterimEnd chooses a time after all acknowledged writes, and returns once the cluster's history of that time has settled.
func (b *backupRun) findInterimEnd(ctx context.Context, after time.Time) (from backups.ChangeSource, _ error) {
	table, err := keyspace.ReadOwnerTable(ctx, b.Gateway)
	if err != nil {
		return from, err
	}
	cut, err := b.cutAfter(ctx, after, table)
	switch {
	case client.LacksRoute(err):
		return from, errors.New("it serves no history: name a gateway, and not a node")
	case err != nil:
		return from, err
	case cut.NoHistory:
		return from, errors.New("the nodes have no history of the present time: raise their -history, or add -changes=false")
	}
	// An export waits until no client can write at that time any more. No key has this prefix, so it costs nothing else.
	resp, err := b.Gateway.Fetch(ctx, client.Request{Path: "/at/" + cut.Time.Format(time.RFC3339) + "/export",
		Query: url.Values{"prefix": {record.BackupKey + "/"}}})
	if err != nil {
		return from, err
	}
	if err := client.EachLine(resp, func([]byte) error { return nil }); err != nil {
		return from, err
	}
	about := backups.Manifest{Cluster: b.Gateway.ClusterID(ctx), Time: cut.Time, Folders: table.Folders, FirstBackup: b.note.First}
	if about.Cluster == "" && b.isFirst { // the changes might pass for those of the cluster before
		return from, errors.New("its status doesn't say which cluster this is: try again, or make a backup first")
	}
	if b.isFirst { // otherwise each file that can't be read would count as one of this cluster
		about.FirstBackup = cut.Time
	}
	return backups.ChangeSource{Log: gatewayLog{gateway: b.Gateway, folders: table.Folders, isSnapshot: true}, About: about,
		Future: cut.Future, Excluded: b.changes.excluded, OnRelease: b.noteRelease}, nil
}
