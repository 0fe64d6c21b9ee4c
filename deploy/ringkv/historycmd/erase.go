package historycmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	library "ringkv/gateway/client"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/erasure"
	"ringkv/hashring/protocol/record"
)

var Erase = cli.Command{
	Name: "erase", Args: "KEY", Writes: true, Reason: cli.ReasonInLogHelp,
	About: "permanently removes the old values of KEY from all nodes' disks",
	JSON:  "print the result as a JSON object",
	More: `
  ringkv erase app/db/password

Use it for a leaked secret, after you have rotated the secret and deleted or overwritten the key.
The current value stays, and so do the key's lines in ringkv log, and all other keys. Nothing
can undo an erasure, so it needs confirmation. With ACLs, it needs an operator's token that may
write the key. The gateway logs it with the token's accessor.

The exit status is 0 only if no node has an old value, and none can get one back. If a node is
down or a rebalance is running, it is 1: run the command again afterwards. It is also 1 if KEY
is a folder, if its only value is the current one, if neither the keys, their history nor a
node's files have that exact name, or if Consul has an old value from before a migration.

If Consul owns the key, erase removes ringkv's history and old copy of it, and Consul's value
stays. Backups, exports and mirrors keep their copies. The change files beside the backups have
every value that a backup has found in history, however short-lived.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		ask := flags.YesFlag()
		return func(ctx context.Context, c cli.Call) error {
			if c.Arg() == "" {
				return &settings.UsageError{Problem: "name the key, as in ringkv erase app/db/password"}
			}
			return eraseKey(ctx, c, ask)
		}
	},
}

func eraseKey(ctx context.Context, c cli.Call, ask cli.AskFunc) error {
	key := output.Printable(c.Arg())
	c.Inform("erasing the old values of %s, through the gateway %s", key, c.Gateway)
	before, err := readErasable(ctx, c)
	if err != nil {
		return fmt.Errorf("nothing was erased: %w", err)
	}
	if c.MayAsk {
		warnOfName(ctx, c, before)
	}
	before.explain(c.Console, c.Arg())
	question := "Erase all old values of " + key + " for good? No undo or read of the past can restore them. [y/N] "
	if err := c.AskAndRecheck(ctx, ask, question, func() error { return recheckErasure(ctx, c, before) }); err != nil {
		return fmt.Errorf("nothing was erased: %w", err)
	}
	result, err := requestErasure(ctx, c)
	if err != nil {
		if result.Done {
			err = errors.Join(err, printErasure(c, result))
		}
		return err
	}
	return concludeErasure(ctx, c, before, result)
}

// concludeErasure prints the result of an erasure that the gateway has completed, unless the secret may still be there.
func concludeErasure(ctx context.Context, c cli.Call, before erasable, result erasure.Progress) error {
	now, readErr := readErasable(ctx, c)
	// A new value may be from an earlier write with an unknown outcome, which the erasure has decided.
	hasNewValue := readErr == nil && now.current.Exists() && now.current.Version != before.current.Version
	var err error
	if !hasNewValue {
		err = checkErasedName(ctx, c, result.Found)
	}
	if err != nil {
		result.Success = false
		if c.JSON {
			err = errors.Join(err, c.PrintJSON(result))
		}
		return err
	}
	if err := printErasure(c, result); err != nil {
		return err
	}
	if readErr != nil {
		c.Hint("the old values are erased, but check that the current one isn't the secret: %v", readErr)
	} else if hasNewValue {
		c.Hint("%s has got a new value during the erasure, which stays. If that is the secret, overwrite or delete the key, "+
			"and erase again", output.Printable(c.Arg()))
	}
	c.Hint("this doesn't reach backups and exports, mirrors (erase the key in their target, too), Consul's snapshots " +
		"from before a migration, and the disks of nodes that have left")
	c.Hint("the backups' change files also keep values that existed only between two backups. To find those copies, run "+
		"ringkv log -from PLACE %s", output.ShellOperand(c.Arg()))
	return nil
}

// An erasable is the present state of the key that erase was given.
type erasable struct {
	current    record.Record // ringkv's record, which stays. It has no value if isInConsul is set
	isInConsul bool          // Consul owns the key's folder
}

func readErasable(ctx context.Context, c cli.Call) (e erasable, err error) {
	e.current, err = c.Gateway.ReadRecord(ctx, c.Arg())
	if client.FailureOf(err).Status == http.StatusNotImplemented {
		// That is also the status if this gateway can't serve the key's folder, but Consul's API then fails, too.
		err := c.Gateway.CheckExists(ctx, c.Arg())
		if err != nil && !errors.Is(err, client.ErrNoKey) && client.IsConsulName(c.Arg()) {
			return e, fmt.Errorf("read %s: %w", output.Printable(c.Arg()), err)
		}
		return erasable{isInConsul: true}, nil
	}
	return e, err
}

// explain says what an erasure leaves.
func (e erasable) explain(console *output.Console, name string) {
	key := output.Printable(name)
	if strings.HasSuffix(name, "/") {
		console.Hint("this is only the key %s, and not the keys in that folder", key)
	}
	switch {
	case e.isInConsul:
		console.Hint("%s is in Consul, whose value stays. If that is the secret, overwrite or delete the key. This erases all that "+
			"ringkv has of it, including the old copy from before a release", key)
	case e.current.Exists():
		console.Hint("%s has a current value, which stays. If that is the secret, first overwrite or delete the key", key)
	}
}

// recheckErasure returns an error if the key has changed since the question, so that a further value may be old by now.
func recheckErasure(ctx context.Context, c cli.Call, shown erasable) error {
	now, err := readErasable(ctx, c)
	if err == nil && now.current.Known() != shown.current.Known() {
		return fmt.Errorf("%s has changed while the question was open, so a value that was to stay may be an old one now. "+
			"Run the command again, with -yes if the key keeps changing", output.Printable(c.Arg()))
	}
	return err
}

// requestErasure shows the gateway's progress, and returns its last line. The error is nil only after a success.
func requestErasure(ctx context.Context, c cli.Call) (last erasure.Progress, _ error) {
	bar := output.Begin(ctx, output.Phase{Name: "looking for old values", Unit: "file"})
	defer bar.Finish()
	var failure library.Problem
	request := client.Request{Method: http.MethodPost, Path: erasure.Path, Key: c.Arg()}
	err := c.Gateway.FetchLines(ctx, request, func(line []byte) error {
		if last.Done { // only the error follows
			return client.Decode(line, &failure)
		}
		last = erasure.Progress{}
		if err := errors.Join(client.Decode(line, &last), client.Decode(line, &failure)); err != nil {
			return err
		}
		showErasure(bar, last)
		return nil
	})
	f := client.FailureOf(err)
	switch {
	case err == nil && last.Success:
		return last, nil
	case failure.Detail != "":
		return last, errors.New("the erasure is incomplete: " + output.Line(failure.Detail))
	case f.Status == http.StatusNotFound:
		return last, errors.New("nothing was erased: this is a node, or a proxy doesn't pass /erase/: name a gateway with -gateway")
	case f.Status/100 == 4:
		return last, fmt.Errorf("nothing was erased: %w", err)
	case err == nil:
		err = client.ErrUnreadable
	}
	return last, fmt.Errorf("the erasure is incomplete, so run it again: %w", err)
}

// showErasure counts the files that the nodes have searched.
func showErasure(bar *output.Progress, p erasure.Progress) {
	files, searched := 0, 0
	for _, n := range p.Nodes {
		files, searched = files+n.Files, searched+n.Files-n.Left
	}
	bar.Set(searched, files)
}

// printErasure prints one line for each node. Problems go to standard error, also in quiet mode.
func printErasure(c cli.Call, result erasure.Progress) error {
	for _, n := range result.Nodes {
		if n.Problem != "" {
			c.Hint("%s: %s", output.Printable(n.ID), output.Line(n.Problem))
		}
	}
	if c.JSON {
		return c.PrintJSON(result)
	}
	for _, n := range result.Nodes {
		state := "no old value is left"
		if n.Problem != "" {
			state = "incomplete"
		} else if !result.Success {
			state = "no old value was left when it was searched"
		}
		if err := c.PrintSummary("%s: %s rewritten, %s", output.Printable(n.ID), output.Count(n.Rewritten, "file"), state); err != nil {
			return err
		}
	}
	return nil
}
