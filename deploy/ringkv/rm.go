package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"strings"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

var rmCommand = command{
	name: "rm", args: "KEY", about: "deletes KEY, or with -r all keys in that folder",
	json: "print the deleted key as a JSON object. With -r, " + planJSON,
	more: `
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
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		p, ask := newGuardedPlan(flags, deletionEndsLock), yesFlag(flags)
		recursive := flags.Bool("r", false, "delete all keys in the folder KEY, and in its subfolders")
		flags.BoolVar(&p.DryRun, "dry-run", false, "with -r: only print the plan")
		p.keyByKeyFlag(flags)
		missingOK := flags.Bool("f", false, "succeed if there is nothing to delete, as with -exit-if-no 0. "+
			"This doesn't skip the confirmation")
		return onKey(func(ctx context.Context, c call) (err error) {
			p.begin(c)
			switch {
			case *recursive:
				err = removeFolder(ctx, p, ask)
			case p.DryRun || p.KeyByKey || c.patch:
				err = &settings.UsageError{Problem: "-dry-run, -key-by-key and -p go with -r"}
			default:
				err = runRm(ctx, c, flags)
			}
			if *missingOK {
				return exitIfNo(0, err)
			}
			return err
		})
	},
	writes: true, hasDiffs: true, noMeans: "KEY doesn't exist",
}

func removeFolder(ctx context.Context, p *guardedPlan, ask askFunc) error {
	folder := asFolder(p.arg())
	inform("planning to delete %s, through the gateway %s", printable(folder), p.gateway)
	p.Verb, p.Undo.Places, p.MayGoKeyByKey = plan.Verb{Question: "Delete", Outcome: "deleted"}, []string{folder}, true
	p.DeletedFolder = folder
	p.Replan, p.Resume = "run rm again to see a new plan, with -key-by-key if keys keep changing", "Run rm again to go on"
	err := p.carryOut(ctx, ask, func(ctx context.Context, add func(proposal) error) error {
		return p.eachInFolder(ctx, p.arg(), func(now record.Record) error {
			return add(proposal{Change: changeset.Change{Key: now.Key, Delete: true}, now: now})
		})
	})
	if err == nil && !p.DryRun {
		err = p.checkEmptied(ctx, folder)
	}
	if err == nil {
		p.mentionNamesake(ctx)
	}
	return err
}

func runRm(ctx context.Context, c call, flags *flag.FlagSet) error {
	// Consul's API doesn't say whether a DELETE has found a key, so a typo would be a success.
	readErr := c.gateway.CheckExists(ctx, c.arg())
	var err error
	// A folder may also be a key, as Consul's UI creates it. To delete only that isn't what is meant.
	if errors.Is(readErr, client.ErrNoKey) || readErr == nil && strings.HasSuffix(c.arg(), "/") {
		err = c.refuseFolder(ctx, readErr == nil)
	}
	run := c.gateway.BeginRun()
	switch {
	case err != nil:
	case c.needsTransaction(readErr):
		if _, err = c.getByTransaction(ctx); err == nil {
			err = c.deleteByTransaction(ctx)
		}
	case readErr == nil:
		err = c.gateway.Write(ctx, client.Request{Method: http.MethodDelete, Path: client.KeyRoute(c.arg()),
			Key: c.arg()})
	default:
		err = readErr
	}
	if errors.Is(err, client.ErrNoKey) {
		return c.explainNoKey(ctx)
	}
	if err != nil {
		return fmt.Errorf("rm %s through the gateway %s: %w", printable(c.arg()), c.gateway, err)
	}
	inform("deleted %s, through the gateway %s", printable(c.arg()), c.gateway)
	undo := c.undoOfDelete(ctx, flags, run)
	if c.json {
		err = c.printJSON(rmResult{Deleted: true, Key: c.arg(), Undo: undo})
	}
	return plan.PrintUndo(c.printer(), undo, err)
}

// An rmResult is the output of rm -json for one key.
type rmResult struct {
	Deleted bool   `json:"deleted"`
	Key     string `json:"key"`
	Undo    string `json:"undo,omitempty"`
}

// refuseFolder returns an error if the argument, with or without its slash, is a folder with keys.
func (c call) refuseFolder(ctx context.Context, isKeyToo bool) error {
	isFolder, err := c.gateway.HasKeysBelow(ctx, asFolder(c.arg()))
	if !isFolder || err != nil {
		return err
	}
	advice := ""
	if isKeyToo {
		advice = ". To drop only a value that is stored under the folder's own name, run ringkv put " +
			shellOperand(c.arg()) + " ''"
	}
	return errors.New("this is a folder. To delete all keys in it, add -r" + advice)
}
