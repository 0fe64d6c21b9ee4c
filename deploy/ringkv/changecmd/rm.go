package changecmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/guards"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

var Rm = cli.Command{
	Name: "rm", Args: "KEY", About: "deletes KEY, or with -r all keys in that folder",
	JSON: "print the deleted key as a JSON object. With -r, " + guards.PlanJSON,
	More: `
  ringkv rm app/db/host
  ringkv rm -r app/old/
  ringkv rm -r -dry-run app/old/
  ringkv rm -rf -yes -q preview/pr-17/

Without -r, rm deletes one key, even a locked one, and rejects a folder that has keys.
It prints the ringkv undo command that restores the key.

With -r, app means the folder app/, and neither the key app nor apple. The plan is printed
first, and needs confirmation. A folder of any size is deleted atomically, also on full disks,
and a key that someone else has written since the plan stays. With up to 1024 keys and 256 KiB,
a change of a planned key usually keeps all keys. The plan says if it has to go key by key, as
during an upgrade, or with a subfolder in Consul. At the end, rm prints the ringkv undo command
that restores the keys. If the values don't fit into history, as on full disks, it warns before
it asks, and prints none. rm -r skips locked keys, and the plan names them. The plan shows
values only on a terminal, or with -p.

The exit status is 1 if there is no such key, if a key of the plan wasn't deleted, if a
subfolder in Consul keeps its keys, or if the outcome is unknown: the message says which.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		p, ask := guards.NewGuardedPlan(flags, guards.DeletionEndsLock), flags.YesFlag()
		recursive := flags.Bool("r", false, "delete all keys in the folder KEY, and in its subfolders")
		flags.DryRunVar(&p.DryRun, "with -r: only print the plan")
		p.KeyByKeyFlag(flags)
		missingOK := flags.Bool("f", false, "succeed if there is nothing to delete, as with -exit-if-no 0. "+
			"This doesn't skip the confirmation")
		return cli.OnKey(func(ctx context.Context, c cli.Call) (err error) {
			p.Begin(c)
			switch {
			case *recursive:
				err = removeFolder(ctx, p, ask)
			case p.DryRun || p.KeyByKey || c.Patch:
				err = &settings.UsageError{Problem: "-dry-run, -key-by-key and -p go with -r"}
			default:
				err = runRm(ctx, c, p.Undo.Words)
			}
			if *missingOK {
				return c.ExitIfNo(0, err)
			}
			return err
		})
	},
	Writes: true, HasDiffs: true, NoMeans: "KEY doesn't exist",
}

func removeFolder(ctx context.Context, p *guards.GuardedPlan, ask cli.AskFunc) error {
	folder := cli.AsFolder(p.Arg())
	p.Inform("planning to delete %s, through the gateway %s", output.Printable(folder), p.Gateway)
	p.Verb, p.Undo.Places, p.MayGoKeyByKey = plan.Verb{Question: "Delete", Outcome: "deleted"}, []string{folder}, true
	p.DeletedFolder = folder
	p.Replan, p.Resume = "run rm again to see a new plan, with -key-by-key if keys keep changing", "Run rm again to go on"
	err := p.CarryOut(ctx, ask, func(ctx context.Context, add func(guards.Proposal) error) error {
		return eachInFolder(ctx, p.Call, p.Arg(), func(now record.Record) error {
			return add(guards.Proposal{Key: now.Key, Delete: true, Now: now})
		})
	})
	if err == nil && !p.DryRun {
		err = checkEmptied(ctx, p.Call, folder)
	}
	if err == nil {
		mentionNamesake(ctx, p.Call)
	}
	return err
}

func runRm(ctx context.Context, c cli.Call, undoWords []string) error {
	// Consul's API doesn't say whether a DELETE has found a key, so a typo would be a success.
	readErr := c.Gateway.CheckExists(ctx, c.Arg())
	var err error
	// A folder may also be a key, as Consul's UI creates it. To delete only that isn't what is meant.
	if errors.Is(readErr, client.ErrNoKey) || (readErr == nil && strings.HasSuffix(c.Arg(), "/")) {
		err = refuseFolder(ctx, c, readErr == nil)
	}
	run := c.Gateway.BeginRun()
	switch {
	case err != nil:
	case keyspace.NeedsTransaction(c, readErr):
		if _, err = keyspace.GetByTransaction(ctx, c); err == nil {
			err = keyspace.DeleteByTransaction(ctx, c)
		}
	case readErr == nil:
		err = c.Gateway.Write(ctx, client.Request{Method: http.MethodDelete, Path: client.KeyRoute(c.Arg()),
			Key: c.Arg()})
	default:
		err = readErr
	}
	if errors.Is(err, client.ErrNoKey) {
		return keyspace.ExplainNoKey(ctx, c)
	}
	if err != nil {
		return fmt.Errorf("rm %s through the gateway %s: %w", output.Printable(c.Arg()), c.Gateway, err)
	}
	c.Inform("deleted %s, through the gateway %s", output.Printable(c.Arg()), c.Gateway)
	undo := undoOfDelete(ctx, c, undoWords, run)
	if c.JSON {
		err = c.PrintJSON(rmResult{Deleted: true, Key: c.Arg(), Undo: undo})
	}
	return plan.PrintUndo(c.Printer(), undo, err)
}

// An rmResult is the output of rm -json for one key.
type rmResult struct {
	Deleted bool   `json:"deleted"`
	Key     string `json:"key"`
	Undo    string `json:"undo,omitempty"`
}

// refuseFolder returns an error if the argument, with or without its slash, is a folder with keys.
func refuseFolder(ctx context.Context, c cli.Call, isKeyToo bool) error {
	isFolder, err := c.Gateway.HasKeysBelow(ctx, cli.AsFolder(c.Arg()))
	if !isFolder || err != nil {
		return err
	}
	advice := ""
	if isKeyToo {
		advice = ". To drop only a value that is stored under the folder's own name, run ringkv put " +
			output.ShellOperand(c.Arg()) + " ''"
	}
	return errors.New("this is a folder. To delete all keys in it, add -r" + advice)
}

// undoOfDelete returns the undo command for the key that a plain DELETE has just deleted, or "" if the history lacks
// that. The response to a DELETE has no version, so it looks for the mark of its run, or else takes the latest deletion.
func undoOfDelete(ctx context.Context, c cli.Call, undoWords []string, run record.Run) string {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), plan.UndoLookupTimeout)
	defer cancel()
	undo := plan.UndoLine{Words: undoWords, Places: c.Args}
	find := func(query url.Values) error {
		var previous keyspace.Event
		r := client.Request{Path: "/log/", Key: c.Arg(), Query: query}
		return c.Gateway.FetchLines(ctx, r, client.Decoding(func(e keyspace.Event) error {
			isDeletion := e.Key == c.Arg() && e.Change == "delete" && previous.IsPut()
			if isDeletion && !run.Made(undo.Writes.Last) {
				undo.Writes = plan.VersionRange{First: e.Version, Last: e.Version}
			}
			previous = e
			return nil
		}))
	}
	// A busy key has a long history. All of it is read only if it is short, or if this machine's clock is ahead.
	err := find(url.Values{"since": {record.At(time.Now().Add(-cli.MaxClockDifference)).String()}})
	if err != nil || !undo.Writes.IsSet() {
		err = find(nil)
	}
	if ctx.Err() != nil || client.FailureOf(err).Transient {
		c.Hint("the history can't be read. To undo this, give ringkv undo -change its TIME from ringkv log %s",
			output.ShellOperand(c.Arg()))
	}
	if err != nil {
		return ""
	}
	return undo.Command()
}
