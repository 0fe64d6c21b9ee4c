package historycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/guards"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/record"
)

var Undo = cli.Command{
	Name: "undo", Args: "[KEY] [KEY]", About: "restores KEY, or all keys in a folder, to a point in time",
	More: `
  ringkv undo -to 14:05 app/db/host
  ringkv undo -to 14:05 app/
  ringkv undo -all -to 14:05
  ringkv undo -all -to 14:05 -by deploy-pipeline
  ringkv undo -change 000cdd2617b9a1c3-84d0d36bb0bf24ec app/old/ app/new/
  ringkv undo -change 2026-12-24T14:31:09.1527969Z app/db/port

To roll back one line of ringkv log, give -change its TIME, and name its KEY. With a folder,
that rolls back all lines there that have this TIME, which are those of one transaction.

-by restores only the keys that one author has changed, and so leaves those of workers and
leaders alone. It skips and names a key that somebody else has also changed since that time.

A folder ends in a slash. The plan is printed first, and needs confirmation. Up to 1024 keys
are restored atomically, unless their values are too large. If someone else changes one of those
keys in the meantime, nothing is restored. Larger plans are restored key by key, and skip the keys
that someone else changes. undo says beforehand whether it will be atomic. The exit status is
0 if all keys were restored. It is 1 otherwise, and if neither the cluster nor its history
has a key at KEY. An undo is an ordinary write, so it can be undone too. If the writes of a plan
that goes key by key would evict the old values from history, undo changes nothing, and
prints how to restore them from a file.

rm, cp, mv, edit and apply each print an undo -change command that rolls back only their
own writes. That command skips a key whose value has changed again since. After mv, the
command names both the source and the destination. It leaves the destination as it is unless
all keys can go back to the source. If you name only the destination, the moved keys are
deleted there, whether or not they are back at the source.

undo skips locked keys, and doesn't recreate keys whose session had the behavior "delete".
-include-locked overrides both rules. The plan names the skipped keys. With -to and a
folder, they don't affect the exit status. undo also skips and names a busy key whose old
value the nodes have dropped from history. The exit status is then 1.`,
	JSON: guards.PlanJSON,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		to := cli.TimeFlag(flags, "to", "restore the state at")
		var only plan.VersionRange
		flags.Func("change", "roll back only the writes with this `version`, or with this TIME in ringkv log, "+
			"or those of a range FIRST..LAST, in place of -to", only.Parse)
		by := byFlag(flags, "with -to, restore only the keys that were changed by")
		all := flags.Bool("all", false, "restore all keys of the cluster; takes no KEY")
		ask := flags.YesFlag()
		dryRun := new(bool)
		flags.DryRunVar(dryRun, "only print the plan")
		var includeLocked bool
		guards.IncludeLockedFlag(flags, &includeLocked, guards.DeletionEndsLock+". Keys whose session had the behavior "+
			"\"delete\" are recreated without a lock")
		keyByKey := flags.Bool("key-by-key", false, "restore a folder key by key instead of atomically. Clients "+
			"see the intermediate states, but a key that keeps changing doesn't hold up the others")
		return func(ctx context.Context, c cli.Call) error {
			switch {
			case only.IsSet() && !to.IsZero():
				return &settings.UsageError{Problem: "-change says how far to go back: leave out -to, or -change"}
			case only.IsSet() && by.isSet():
				return &settings.UsageError{Problem: "-change names its writes already: leave out -by, or use -to"}
			case !only.IsSet() && len(c.Args) > 1:
				return &settings.UsageError{Problem: fmt.Sprintf("unexpected argument %q: a second KEY goes with -change",
					c.Args[1])}
			case !only.IsSet() && to.IsZero():
				return &settings.UsageError{Problem: "say when, as in ringkv undo -to 14:05 app/"}
			case *all && len(c.Args) > 0:
				return &settings.UsageError{Problem: "-all means all keys: leave out KEY, or -all"}
			case only.IsSet() && !*all && len(c.Args) == 0:
				return &settings.UsageError{Problem: "name the key or the folder of that change, or add -all"}
			case !*all && (len(c.Args) == 0 || slices.Contains(c.Args, "")): // an unset variable in a script must not mean all keys
				return &settings.UsageError{Problem: "name a key or a folder, as in ringkv undo -to 14:05 " +
					"app/. For all keys, write ringkv undo -all -to 14:05"}
			}
			if only.IsSet() {
				*to = only.Before()
			}
			u := newUndoRun(c, flags, *to, only, by)
			u.IncludeLocked, u.DryRun, u.KeyByKey = includeLocked, *dryRun, *keyByKey
			return u.run(ctx, ask)
		}
	},
	Writes: true, HasDiffs: true, NoMeans: "neither the cluster nor its history has KEY",
}

const undoOneLine = "roll back a line of ringkv log, give its TIME to -change, in place of -to"

// An undoRun is one invocation of undo.
type undoRun struct {
	*plan.Plan
	cli.Call
	to      record.Version
	only    plan.VersionRange // the writes to take back; not set for all since to
	by      *authorFilter
	diffs   keyspace.PlanDiffs
	dropped keyspace.DroppedKeys
	needMu  sync.Mutex // guards need while the plan is made
	need    capacity.Need
	matched atomic.Bool // some key has a write of only
}

func newUndoRun(c cli.Call, flags *cli.Flags, to record.Version, only plan.VersionRange, by *authorFilter) *undoRun {
	u := &undoRun{Call: c, to: to, only: only, by: by}
	target := plan.UndoTarget{To: to, IsRestored: u.isRestored}
	if !by.isSet() { // the file would also have the keys of other authors
		target.FromFile = copyOfOldValues(flags, to, c.Args)
	}
	if keyname.CheckPath(c.Arg()) == nil && !only.IsSet() { // the body names its keys in full anyway
		target.Folder = c.Arg()
	}
	u.Plan = plan.NewUndo(target)
	u.Env, u.Single = guards.PlanEnv(c), c.FolderAdvice() != "" && !only.IsSet()
	u.Resume, u.Replan = "Undo again to go on", "undo again to see a new plan, with -key-by-key if keys keep changing"
	return u
}

// copyOfOldValues returns the commands that restore some keys or folders by way of a file, which reads all old values
// before the first write. No places stand for all keys.
func copyOfOldValues(flags *cli.Flags, at record.Version, places []string) (commands []string) {
	if len(places) == 0 {
		places = []string{""}
	}
	for i, place := range places {
		get, redirect := append(flags.NextCommand("get"), "-json", "-at", at.String()), ">"
		if place == "" || place == cli.AsFolder(place) {
			get = append(get, "-r")
		}
		if i > 0 {
			redirect = ">>"
		}
		commands = append(commands, fmt.Sprintf("%s %s %s old.jsonl", output.ShellWords(get), output.ShellOperand(place), redirect))
	}
	return append(commands, output.ShellWords(append(flags.NextCommand("import"), "-replace", "old.jsonl")))
}

func (u *undoRun) run(ctx context.Context, ask cli.AskFunc) error {
	what := "all keys"
	if u.Arg() != "" {
		what = output.Printable(u.Arg())
	}
	if len(u.Args) > 1 {
		what += " and " + output.Printable(u.Args[1])
	}
	doing := "undoing"
	if u.DryRun {
		doing = "planning to undo"
	}
	if u.only.IsSet() {
		u.Inform("%s the change of %s in %s, through the gateway %s", doing, output.ShortTime(u.only.First.Time()), what,
			u.Gateway)
	} else {
		u.Inform("%s %s to %s, through the gateway %s", doing, what, cli.TimeWithZone(u.to), u.Gateway)
	}
	defer u.Close()
	if !u.only.IsSet() && !u.by.isSet() {
		u.FindRivals(ctx, u.Arg(), u.isInSource)
	}
	err := u.explainShortHistory(u.prepare(ctx))
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	return u.Run(ctx, ask)
}

// explainShortHistory returns err, with the next step if the history doesn't reach back to u.to.
func (u *undoRun) explainShortHistory(err error) error {
	old, isTooOld := errors.AsType[*keyspace.TooOldError](err)
	switch {
	case !isTooOld, old.IsPartial:
		return err
	case u.only.IsSet():
		return fmt.Errorf("the history of these keys doesn't reach that far back, so what that change has replaced is "+
			"unknown. Only changes since %s can be rolled back", old.Next())
	}
	return fmt.Errorf("%w. To %s", err, undoOneLine)
}

// prepare prints the plan, with what the user should know before confirming it.
func (u *undoRun) prepare(ctx context.Context) error {
	u.need = capacity.Need{}
	printed, err := output.PrintRows(ctx, u.RowsOut(), "", keyspace.RowConcurrency(u.Call),
		func(add func(keyspace.Change) error) error { return u.list(ctx, add) },
		func(ctx context.Context, ch keyspace.Change) (string, error) {
			s, err := u.revert(ctx, ch)
			if u.dropped.Note(ch.Is.Key, err) {
				s, err = skipDropped(ch), nil
			}
			if s == nil || err != nil {
				return "", err
			}
			s.Deferred = u.isAtDestination(s.Key)
			return u.Add(s)
		})
	u.diffs.Remark(u.Console)
	u.dropped.Remark(u.Console)
	u.Remark()
	if err == nil && len(u.need) > 0 {
		err = u.Gateway.CheckRoom(ctx, u.need)
	}
	if err == nil && u.only.IsSet() {
		return u.prepareChange(ctx, printed)
	}
	if err == nil && printed == 0 && u.by.isSet() {
		u.Inform("there is nothing to roll back: that author's keys are as they were at that time")
		return nil
	}
	switch err = explainEmptyHistory(ctx, u.Call, u.to, printed, err); {
	case err != nil:
		return err
	case printed == 0:
		u.Inform("to %s", undoOneLine)
	case u.FolderAdvice() != "":
		u.mentionFolder(ctx)
	case u.Todo() > 0:
		u.mentionLocks(ctx)
	}
	return nil
}

// list calls add with each key that has changed since u.to, or only with those that have a write of u.only or u.by.
func (u *undoRun) list(ctx context.Context, add func(keyspace.Change) error) error {
	if u.by.isSet() {
		return u.listByAuthor(ctx, add)
	} else if !u.only.IsSet() {
		return eachChange(ctx, u.Call, u.to, forUndo, add)
	}
	var previous keyspace.Event
	var seen plan.WriteCounts
	addIfSelected := func(ch keyspace.Change) error {
		hasThatTime := u.only.IsOneTime() && u.only.Has(ch.First.Version)
		isSelected, err := u.only.Select(cmp.Or(ch.First.Known, ch.First.Version), !ch.First.IsPut(), &seen)
		if err != nil || (!hasThatTime && !isSelected) {
			return err
		}
		if hasThatTime {
			if previous.Key != "" && previous.Version != ch.First.Version {
				return fmt.Errorf("separate changes of %s and %s have that TIME: name one key, or give -change the "+
					"version from ringkv log -json", output.Printable(previous.Key), output.Printable(ch.First.Key))
			}
			previous = ch.First
		}
		u.matched.Store(true)
		return add(ch)
	}
	if err := eachChange(ctx, u.Call, u.to, forUndo, addIfSelected); err != nil || len(u.Args) < 2 {
		return err
	}
	// The two places overlap after a move into a parent folder, and no key may be in the plan twice.
	return eachChange(ctx, u.WithName(u.Args[1]), u.to, forUndo, func(ch keyspace.Change) error {
		if !u.isAtDestination(ch.Is.Key) {
			return nil
		}
		return addIfSelected(ch)
	})
}

// isAtDestination reports whether a move is being undone, and a key that it has changed is outside of its source.
func (u *undoRun) isAtDestination(key string) bool { return len(u.Args) > 1 && !u.isInSource(key) }

// isInSource reports whether the first argument names a key, or its folder.
func (u *undoRun) isInSource(key string) bool {
	source := u.Arg()
	return key == source || source == "" || (source == cli.AsFolder(source) && strings.HasPrefix(key, source))
}

// prepareChange is the end of prepare for -change.
func (u *undoRun) prepareChange(ctx context.Context, printed int) error {
	switch {
	case !u.matched.Load():
		return errors.New("no key there was written at exactly that time or version: copy the TIME from ringkv log" +
			u.LeadingSlashAdvice() + u.FolderAdvice())
	case printed == 0:
		u.Inform("there is nothing to roll back: those keys are as they were before that change")
	case len(u.Args) > 1 && u.Skipped() > 0: // a moved value could be deleted at its new place, and not return to its old one
		return fmt.Errorf("not all keys can go back, so a moved value would be left in neither place. To restore the "+
			"others and keep %s as it is, name only %s", output.Printable(u.Args[1]), output.Printable(u.Args[0]))
	case u.Todo() > 0:
		u.mentionLocks(ctx)
	}
	return nil
}

// mentionLocks warns of a program that is running in the folder. It may have cached what the undo changes.
func (u *undoRun) mentionLocks(ctx context.Context) {
	var holders map[string]string
	_, err := u.Gateway.FetchJSON(ctx, client.Request{Path: "/locks", Query: url.Values{"prefix": {u.Arg()}}}, &holders)
	if keys := slices.Sorted(maps.Keys(holders)); err == nil && len(keys) > 0 {
		u.Hint("a running program holds the lock %s. If it caches these keys, as Vault does, it won't notice the undo: "+
			"stop it first", output.Printable(keys[0]))
	}
}

// mentionFolder warns if only one key is undone, while the folder of that name has changed, too:
// `consul kv delete -recurse app` deletes both.
func (u *undoRun) mentionFolder(ctx context.Context) {
	folder, found := u.WithName(u.Arg()+"/"), errors.New("found")
	if eachChange(ctx, folder, u.to, asItComes, func(keyspace.Change) error { return found }) == found {
		u.Hint("this is only the key %s. Keys in %s have changed, too: undo that folder as well",
			output.Printable(u.Arg()), output.Printable(folder.Arg()))
	}
}

// These say in a plan what undo does to one key. Scripts match these labels, also in JSON.
const (
	skipKey      = guards.LeaveAlone
	overwriteKey = "put back"
	recreateKey  = "bring back"
	deleteKey    = "delete"
)

// revert returns the step that reverts a change, nil if none is needed.
func (u *undoRun) revert(ctx context.Context, ch keyspace.Change) (*plan.Step, error) {
	whyLocked := u.WhyLocked(ch.Is.LockState(), ch.Was.LockState())
	spare := func(values string) *plan.Step {
		// A leader that has changed is no reason for the undo of its folder to fail.
		return &plan.Step{Key: ch.Is.Key, Spared: true,
			Skip: u.FolderAdvice() != "" || u.only.IsSet(), Action: skipKey, Reason: whyLocked, Values: values}
	}
	was, is, same, err := keyspace.Compare(ctx, u.Gateway, ch.Was, ch.Is)
	if keyspace.IsDropped(err) && whyLocked != "" {
		return spare(keyspace.DroppedPreview), nil
	}
	if err != nil || same {
		return nil, err
	}
	at := output.ShortTime(ch.Is.Version.Time())
	previews := func() string { return fmt.Sprint(was, ", is ", is, " now") }
	do, why, text, diff := overwriteKey, "changed "+at, previews(), ""
	asWritten := true // the key holds what the change has stored
	if u.only.IsSet() && ch.Is.Version != ch.First.Version {
		_, _, asWritten, err = keyspace.Compare(ctx, u.Gateway, ch.First, ch.Is)
		if keyspace.IsDropped(err) { // only a value that was replaced is dropped
			asWritten = false
		} else if err != nil {
			return nil, err
		}
	}
	switch {
	case whyLocked != "":
		return spare(text), nil
	case !asWritten:
		do, why = skipKey, "changed again "+at
	case ch.Foreign.Key != "":
		do, why = skipKey, explainForeign(ch.Foreign)
	case record.Protected(ch.Is.Key):
		do, why, text = skipKey, "only gateways write it", was.String()
	case was.Expired:
		do, why, text = skipKey, "its ttl is over", was.String()
	case is.Tag == "":
		do, why, text = recreateKey, ch.Is.Change+"d "+at, was.String() // deleted, or expired
	case was.Tag == "":
		do, why, text = deleteKey, "created "+output.ShortTime(ch.First.Version.Time()), is.String()
	}
	if do != skipKey {
		diff, err = u.diffs.Of(ctx, u.Call, u.ShowsDiffs(),
			keyspace.Comparison{Was: ch.Is, Is: ch.Was, Old: is, New: was})
		if err != nil {
			return nil, err
		}
	}
	if do == overwriteKey { // the diff may have taken the place of the previews
		text = previews()
	}
	if do == overwriteKey || do == recreateKey { // the room of a deleted key may be free only after the last write
		u.needMu.Lock()
		u.need.Add(ch.Is.Key, is.Room(), was.Room())
		u.needMu.Unlock()
	}
	endsLock, changedLock := do == deleteKey && ch.Is.Session != "", ""
	if !endsLock && changeset.Spared(ch.Is.LockState(), ch.Was.LockState()) != "" {
		changedLock = ch.Is.Key
	}
	return &plan.Step{Key: ch.Is.Key, Version: is.Version(),
		Tag: is.Tag, Replaces: is.Size, Restores: was.Size,
		Writes: []plan.Write{{Key: ch.Is.Key, Replaced: is.Room(), Written: was.Room(), Read: was.Room()}},
		Skip:   do == skipKey, EndsLock: endsLock, ChangedLock: changedLock,
		NewTTL: was.HidesTTL, Action: do, Reason: why, Values: text, Diff: diff, By: ch.Is.By.WithReason(ch.Is.Reason)}, nil
}

// isRestored reports whether the version now of a key has the value that the key had at u.to.
func (u *undoRun) isRestored(ctx context.Context, key string, now record.Version) bool {
	_, _, same, err := keyspace.Compare(ctx, u.Gateway, keyspace.Event{Key: key, Change: "put", At: u.to},
		keyspace.Event{Key: key, Change: "put", At: now})
	return err == nil && same
}
