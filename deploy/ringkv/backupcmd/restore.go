package backupcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"

	"ringkv/deploy/ringkv/internal/backups"
	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/formats/keyfile"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

var Restore = cli.Command{
	Name: "restore", Args: "[PLACE]", About: "restores the latest state in PLACE, or a point in time",
	CheckArgs: backups.RejectPrivateKeys, JSON: "print the counts as a JSON object",
	More: `
  ringkv restore s3://backups/prod
  ringkv restore -only app/ -replace /var/backups/ringkv/ringkv-20261224T140500Z.jsonl.gz
  ringkv restore -at 14:05 -only app/ -replace -delete -dry-run s3://backups/prod
  ringkv restore -check -identity key.txt s3://backups/prod

PLACE is the folder or S3 address that ringkv backup was given. The keys are those at the end of
its last change file, and PLACE/NAME selects one backup instead. All files are copied to TMPDIR and
verified before the first key is stored. If a needed one is corrupt, nothing is stored, and no
earlier state is taken instead. If an earlier one may be better, as after a loss of keys, restore
names it, and stores nothing. For an export, use ringkv import.

With -at, the keys are those of that time, from a backup and the change files beside it. A time
in a gap, or one that needs a missing or altered file, is rejected. If a value of that time was
erased or dropped before a backup saved it, its key is left alone, and the exit status is 1.

The plan goes to standard error, and names the keys that are overwritten, created, deleted or
left alone. On a terminal, a plan that overwrites keys needs confirmation. One that deletes keys
always does. Up to 1024 keys change atomically, and restore says beforehand whether they do.
Afterwards it prints the command that undoes it.

Existing keys are skipped unless -replace is given, so an interrupted restore can be
repeated. If a skipped key has another value than the backup's, the exit status is 1, and up to
20 are named on standard error. Only -delete deletes keys. restore also fails if it skips keys
that are stored in Consul. Keys that have expired are skipped, too.

A cluster that was rebuilt after the loss of all nodes is closed to clients. A restore without
-only opens it, once it has all keys of the backup and no others.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		r := restoreRun{most: capacity.Need{}, flags: flags, ask: flags.YesFlag(),
			at: cli.TimeFlag(flags, "at", "restore the keys as of")}
		flags.Lookup("yes").Usage = "skip the confirmation; required without a terminal if -delete is given"
		flags.Func("only", "restore only this `key`, or this folder if it ends in a slash",
			func(name string) error {
				if name == "" || r.only != "" {
					return errors.New("name one key or folder")
				}
				r.only = name
				return nil
			})
		r.replace = replaceFlags(flags)
		flags.BoolVar(&r.deletes, "delete", false, "also delete the keys that the backup doesn't have, except locked keys")
		flags.BoolVar(&r.keyByKey, "key-by-key", false, "change the keys one by one instead of atomically. Clients see the "+
			"intermediate states, but a key that keeps changing doesn't hold up the others")
		flags.BoolVar(&r.check, "check", false, "verify the backup, and store nothing. It needs no cluster")
		flags.OfflineIf(func() bool { return r.check })
		flags.DryRunVar(&r.dryRun, "print the plan and the counts that the restore would have, and store nothing")
		opens := flags.Bool("open", false, "restore nothing, and open a rebuilt cluster to clients with the keys that it has, "+
			"which may be none. It takes no PLACE")
		identities := backups.IdentityFlag(flags)
		useRole := backups.S3RoleFlag(flags)
		return func(ctx context.Context, c cli.Call) (err error) {
			if *opens {
				return openAsItIs(ctx, c, flags)
			}
			if len(c.Args) == 0 {
				return &settings.UsageError{Problem: "name a PLACE: see ringkv restore -h"}
			}
			if r.check && r.dryRun {
				return &settings.UsageError{Problem: "-dry-run verifies the backup, too: leave out -check, or -dry-run"}
			}
			if r.from.Identities, err = backups.ReadIdentities(*identities...); err != nil {
				return &settings.UsageError{Problem: "-identity: " + err.Error()}
			}
			where, name := backups.SplitName(c.Arg())
			if r.from.Place, err = blobstore.Open(c.Console, where, *useRole); err != nil {
				return &settings.UsageError{Problem: err.Error()}
			}
			r.from.Name, r.newest = name, name == "" && r.at.IsZero()
			if backups.IsChangeFile(path.Base(c.Arg())) {
				return &settings.UsageError{Problem: "that file has changes, and is no backup: name its PLACE, and a time in -at"}
			} else if name != "" && !r.at.IsZero() {
				return &settings.UsageError{Problem: "-at chooses the backup: name only its PLACE, or leave out -at"}
			}
			if r.newest {
				if err := r.from.Choose(ctx); err != nil {
					return err
				}
			}
			r.Call = c
			if r.check {
				return r.verify(ctx)
			}
			return r.restore(ctx)
		}
	},
	Writes: true, HasDiffs: true, NoMeans: "a key is left with another value than the backup's",
}

// A restoreRun is one invocation of ringkv restore.
type restoreRun struct {
	cli.Call
	from    backups.Source
	only    string
	replace *replaceMode
	check   bool
	dryRun  bool
	newest  bool // the backup was chosen as the newest

	flags    *cli.Flags
	ask      cli.AskFunc
	at       *record.Version // zero without -at
	deletes  bool
	keyByKey bool

	selected int           // keys of the backup that -only selects
	most     capacity.Need // the room that they take if all of them are new
	extent   importExtent  // the size and common prefix of those keys
	isFolder bool          // -only lacks the slash of a folder in the backup
	doubts   []string      // why the newest backup may not be the one to restore

	// These are selected keys of a point in time.
	unknown output.SomeKeys // the backups don't have their values
	future  output.SomeKeys // see backups.Entry.IsFuture
}

func (r *restoreRun) restore(ctx context.Context) error {
	if err := r.Gateway.CheckIsGateway(ctx); err != nil { // before a download that may take long
		return err
	}
	r.Gateway.JoinRestore()
	backup, err := r.fetch(ctx)
	if err == nil {
		defer backup.Close()
		err = r.checkRoom(ctx, backup)
	}
	if err == nil && r.deletes && backup.Foreign {
		err = errors.New("the file may lack keys, so -delete can't go by it: leave out -delete")
	}
	if err != nil {
		return fmt.Errorf("nothing was stored: %w", err)
	}
	doing, hasOwners := "restoring", backup.About.Folders != nil && r.only == ""
	if r.dryRun {
		doing = "a dry run, which stores nothing: counting"
	}
	r.Inform("%s %s of %s through the gateway %s", doing, output.Count(r.selected, "key"), r.subject(), r.Gateway)
	ownersLost := hasOwners && !r.dryRun && r.restoreOwners(ctx, backup.About.Folders)
	p := r.newPlan(backup)
	defer p.Close()
	if r.Gateway.HasFoundClosed() { // no client has seen the state before this restore, and history begins after it
		p.Undo.Places = nil
	}
	if !r.deletes { // the result names the keys that are Consul's
		defer r.Gateway.ForgetLeftOut()
	}
	planErr := p.carryOut(ctx)
	if _, hasSkipped := errors.AsType[*settings.Exit](planErr); planErr != nil && !hasSkipped {
		_ = plan.PrintUndo(r.Printer(), p.UndoCommand(ctx), planErr) // planErr is the error to report
		return planErr
	}
	i := p.finalResult()
	i.undo = p.UndoCommand(ctx)
	if backup.About.Folders != nil && !r.dryRun {
		r.checkOwners(ctx, backup.About)
	} else if hasOwners && i.consul.N > 0 {
		r.Hint("a restore first gives folders that the backup had adopted back to ringkv, so it may store more keys")
	}
	if backup.About.Time.IsZero() && !backup.Foreign && i.counts.Stored > 0 && !r.dryRun {
		r.Hint("%s is of release 0.4, which also saved keys that had to end with their session, such as a leader's. Any of "+
			"those is back for good: delete it", r.from.Name)
	}
	if p.hasChangedNothing(i) && !r.dryRun && !r.Gateway.HasFoundClosed() {
		r.Hint("this restore has changed nothing: the keys have those values already. For earlier values, add -at with a " +
			"time before the change. ringkv log -from shows the times")
	}
	isWhole := cmp.Or(planErr, i.err, i.errLeftAlone(), r.errUnknown()) == nil && !ownersLost
	err = i.report(ctx, r.Call)
	lostUndo := plan.PrintUndo(r.Printer(), i.undo, nil)
	if stillClosed := p.openIfComplete(ctx, i, isWhole); stillClosed != nil {
		if cause := cmp.Or(err, r.errUnknown()); cause != nil {
			r.Hint("%v", cause) // only a remark, so that -exit-if-no doesn't hide the closed cluster
		}
		return stillClosed
	}
	if _, isNo := errors.AsType[cli.NoError](err); err != nil && !isNo {
		return err
	} else if ownersLost {
		return &settings.Exit{Status: 1, Err: errors.New("some folders of the backup stay Consul's")}
	}
	return cmp.Or(r.errUnknown(), planErr, lostUndo, err)
}

func (r *restoreRun) newImporter(about backups.Manifest) *importer {
	i := newImporter(r.Gateway, *r.replace, fromBackup, "restore "+r.subject()+" again", about)
	i.dryRun = r.dryRun
	return i
}

// checkRoom returns an error if the restore doesn't fit into the nodes. Only if the keys wouldn't fit as new ones, it
// has a dry run find out what they really add.
func (r *restoreRun) checkRoom(ctx context.Context, backup *backups.Copy) error {
	if err := r.Gateway.CheckRoom(ctx, r.most); !client.IsFull(err) {
		return err
	}
	r.Inform("disk space or memory is low: counting the keys that are new")
	i := r.newImporter(backup.About)
	i.dryRun = true
	i.query.Set("need", "")
	keys, err := r.read(ctx, backup)
	if err != nil {
		return err
	}
	i.send(ctx, &importFeed{selection: keys, takesAll: true}, &keyfile.Survey{Keys: r.selected})
	if i.err != nil {
		return fmt.Errorf("the restore would stop at line %d: %w", i.line, i.err)
	}
	return r.Gateway.CheckRoom(ctx, i.need)
}

// restoreOwners tells the cluster who owned which folder in the backup. That counts only where it has lost its own
// table, or has never moved a folder. If it fails there, the keys are counted as skipped. It reports whether
// Consul's keys may now pass for those of an adopted folder.
func (r *restoreRun) restoreOwners(ctx context.Context, folders json.RawMessage) (ownersLost bool) {
	table := keyspace.NewOwnerTable(folders)
	present, err := keyspace.ReadOwnerTable(ctx, r.Gateway)
	if err != nil { // the token may be for one folder
		r.Hint("can't restore which folders were adopted: get %s: %v", record.FoldersKey, err)
		return false
	}
	here, then := present.Owners(), table.Owners()
	// This may be another Consul than the backup's, such as that of staging. Its keys and locks must not be hidden.
	changes := func(name string) bool {
		return here.Of(name).In == keyspace.InConsul && then.Of(name).In == keyspace.InRingkv
	}
	all := slices.AppendSeq(slices.Collect(maps.Keys(here)), maps.Keys(then))
	slices.Sort(all)
	for _, folder := range slices.Compact(all) {
		if !changes(folder) {
			continue
		}
		var names []string
		err := r.Gateway.Call(ctx, client.Request{Path: "/v1/kv/" + folder,
			Query: url.Values{"keys": {""}, "separator": {"/"}}}, &names)
		if client.FailureOf(err).Missing ||
			(err == nil && !slices.ContainsFunc(names, changes)) {
			continue
		}
		table.LeaveToConsul(folder)
		name, arg := "*", "-all"
		if folder != "" {
			name, arg = output.Printable(folder), output.ShellOperand(folder)
		}
		if here.Of(folder).Turn > 0 {
			r.Hint("%s was ringkv's in the backup, and has been released to Consul. To restore it, run ringkv adopt %s, "+
				"and restore again", name, arg)
		} else {
			ownersLost = true
			r.Hint("%s was ringkv's in the backup, and stays Consul's, which may have keys there. If those are only old "+
				"copies, run ringkv adopt -no-copy %s, and restore again", name, arg)
		}
	}
	err = putJSON(ctx, r.Gateway, "/folders/restored", table)
	// Nodes, and gateways without Consul, don't have the route. checkOwners says what is left to do then.
	if err != nil && !client.LacksRoute(err) {
		r.Hint("can't restore which folders were adopted: %v", err)
	}
	return ownersLost
}

// checkOwners says what is left to do after the restore of a backup that was made during a migration.
func (r *restoreRun) checkOwners(ctx context.Context, about backups.Manifest) {
	table, err := keyspace.ReadOwnerTable(ctx, r.Gateway)
	hadNoFolders := len(keyspace.NewOwnerTable(about.Folders).Owners()) == 0
	switch {
	case err != nil: // the token may be for one folder
	case len(table.Owners()) == 0 && about.InConsul != "" && !hadNoFolders:
		r.Hint("this cluster has no -from-consul. If it replaces the one of the backup, start its gateways with that " +
			"flag before clients write")
	case !table.Owners().HasUnknown():
	case r.only != "":
		r.Hint("only a restore without -only gives folders of unknown owner back to ringkv")
	default:
		r.Hint("the owner of some folders is still unknown, so their requests and all backups fail: see ringkv folders")
	}
}
