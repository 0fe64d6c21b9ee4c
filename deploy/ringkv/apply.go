package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"

	"ringkv/deploy/internal/checkout"
	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/changeset"
	"ringkv/gateway/keyfile"
	"ringkv/gateway/record"
	"ringkv/gateway/settings"
)

var applyCommand = command{
	name: "apply", args: "DIR PREFIX", about: "makes the keys in the folder PREFIX equal to the files in DIR",
	more: `
  ringkv apply config app/
  ringkv apply -delete -yes config app/
  ringkv apply -delete -dry-run config app/

The file config/db/host is the key app/db/host. The plan is printed first, and needs
confirmation. All its keys change in one step, or none does if someone else has changed
one of them since the plan. One step changes up to 1024 keys, whose new values have to fit
the gateway's -max-value together. Larger plans need -key-by-key. Dot files and dot folders,
such as .git, stay out. The exit status is 0 if the keys are equal to the files afterwards,
and otherwise 1.

apply refuses to delete the keys of files that Git has left out, as in a submodule that
isn't checked out, and to store a stand-in, such as a pointer of Git LFS.

Keys that a session holds stay as they are, and the plan names them. Those without a
file don't count for the exit status.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		var a applyRun
		ask := yesFlag(flags)
		flags.BoolVar(&a.scope.Delete, "delete", false,
			"also delete the keys that have no file, except those with the names of dot files")
		includeLockedFlag(flags, &a.includeLocked, deletionEndsLock)
		flags.BoolVar(&a.scope.KeyByKey, "key-by-key", false, "change the keys one by one, however many they "+
			"are. Clients see each state in between, and an error leaves a part of them changed")
		flags.BoolVar(&a.scope.AsIs, "as-is", false, "take DIR as it is, even if Git has left out files or "+
			"written stand-ins, or a file's name differs from a key's only in its Unicode form")
		flags.BoolVar(&a.dryRun, "dry-run", false,
			"only print the plan, and exit with status 1 unless it is empty")
		return func(ctx context.Context, c call) (err error) {
			a.call, a.scope.Locked = c, a.includeLocked
			prefix := ""
			if len(c.args) > 1 {
				prefix = c.args[1]
			}
			if a.folder, err = checkout.Folder(prefix); err != nil {
				return &settings.UsageError{Problem: err.Error()}
			}
			return a.run(ctx, ask)
		}
	},
}

// An applyRun is one invocation of apply. Its steps fit into memory, so the plan has only their indexes.
type applyRun struct {
	plan[int]
	folder string
	scope  checkout.Scope
	dryRun bool
}

func (a *applyRun) run(ctx context.Context, ask askFunc) error {
	verb := "applying %s to %s"
	if a.dryRun {
		verb = "comparing %s with %s"
	}
	hint(verb+", through the gateway %s", output.Printable(a.arg()), output.Printable(a.folder),
		a.gateway)
	a.atomic, a.request.Path, a.replan = !a.scope.KeyByKey, "/apply/"+a.folder, "apply again to see a new plan"
	a.writeKey, a.resume = a.applyKey, "Apply again to go on"
	defer a.steps.Close()
	err := a.prepare(ctx, nil)
	if err == nil && a.scope.Delete && a.todo > 0 {
		warnIfBlindToLocks(ctx, a.gateway)
	}
	switch {
	case err != nil:
	case a.todo == 0 && a.skipped > 0:
		return &settings.Exit{Status: 1}
	case a.todo == 0:
		hint("%s is up to date", output.Printable(a.folder))
		return nil
	case a.dryRun:
		hint("%s would change", count(a.todo, "key"))
		return &settings.Exit{Status: 1}
	case !a.atomic:
		hint("this will go key by key, and clients may see each state in between")
		err = a.confirm(ctx, ask)
	default:
		hint("this will be one step")
		err = a.confirm(ctx, ask)
	}
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	return a.commit(ctx)
}

// prepare prints the plan, if the gateway would take it.
func (a *applyRun) prepare(ctx context.Context, earlier passes) error {
	files, err := checkout.Open(ctx, a.arg(), a.folder)
	if err != nil {
		return err
	}
	defer files.Close()
	maxBytes, err := a.gateway.DryRun(ctx, a.request)
	if err == nil {
		err = files.CheckSizes(maxBytes)
	}
	if err != nil {
		return err
	}
	keys := exporter{gateway: a.gateway, prefix: a.folder, bar: output.NewKeyCounter(io.Discard),
		write: func(line []byte, holder keyfile.Holder) error {
			now, err := keyfile.ParseLine(line)
			if err != nil {
				return err
			}
			now.Lock = holder.Lock()
			return files.Compare(now, a.scope)
		}}
	err = keys.run(ctx, "/export")
	if _ = keys.bar.Finish(); err != nil {
		return err
	}
	steps, err := files.Plan(maxBytes, a.scope)
	if err != nil {
		return err
	}
	switch settled, ok := earlier.settle(steps); {
	case !a.atomic:
	case ok:
		if n := len(steps) - len(settled); n > 0 {
			hint("keeping %s that somebody has created while the plan was made", count(n, "key"))
		}
		steps = settled
	case len(earlier)+1 < maxPasses:
		return a.prepare(ctx, append(earlier, steps))
	case !a.dryRun:
		return errors.New("somebody keeps changing keys of the plan: ringkv log shows who. With -key-by-key, such a " +
			"key doesn't hold up the others")
	}
	if err := a.try(ctx, steps, maxBytes); err != nil {
		return err
	}
	steps = append(steps, files.Locked...)
	_, err = a.print(ctx, 1, func(add func(int) error) (err error) {
		for i := 0; i < len(steps) && err == nil; i++ {
			err = add(i)
		}
		return err
	}, func(ctx context.Context, i int) (*step[int], error) { return a.describe(ctx, steps[i]) })
	for _, remark := range files.Remarks {
		hint("%s", remark)
	}
	if files.Spared > 0 {
		hint("keeping %s without a file: see -delete", count(files.Spared, "key"))
	}
	return err
}

// try returns the error with which the gateway would refuse any of the steps.
func (a *applyRun) try(ctx context.Context, steps []checkout.Step, maxBytes int64) error {
	const overhead = 64 // more than a gateway counts for a key, besides its name and value
	trial, size := a.request, int64(0)
	for i, s := range steps {
		trial.Changes = append(trial.Changes, s.Change)
		size += int64(len(s.Key) + len(s.Value) + overhead)
		if i+1 < len(steps) && (a.atomic || len(trial.Changes) < changeset.MaxKeys &&
			size+int64(len(steps[i+1].Key)+len(steps[i+1].Value)+overhead) <= maxBytes) {
			continue
		}
		_, err := a.gateway.DryRun(ctx, trial)
		switch f, failed := errors.AsType[*client.Failure](err); {
		case failed && f.Status == http.StatusForbidden && a.dryRun: // CI may only read
		case failed && f.Status == http.StatusRequestEntityTooLarge && a.atomic && len(steps) > 1:
			return fmt.Errorf("%w: %w", err, checkout.ErrTooLarge)
		case err != nil:
			return err
		}
		trial.Changes, size = nil, 0
	}
	return nil
}

// applyKey is the plan's writeKey.
func (a *applyRun) applyKey(ctx context.Context, s *step[int]) (whyNot string, err error) {
	conflicts, err := a.gateway.Commit(ctx, client.OneStep{Path: a.request.Path, Changes: []changeset.Change{s.Change}})
	if len(conflicts) > 0 {
		return changedBySomebody(conflicts[0].Version), nil
	}
	return "", err
}

// describe returns the plan's step for a key that differs from its file.
func (a *applyRun) describe(ctx context.Context, s checkout.Step) (*step[int], error) {
	if s.Locked != "" {
		return &step[int]{Change: s.Change, spared: true, skip: !s.Delete, action: "leave alone", reason: s.Locked,
			values: "-"}, nil
	}
	eventOf := func(r record.Record, exists bool) event {
		if !exists {
			return event{Key: s.Key}
		}
		return event{Key: s.Key, Change: "put", Size: int64(len(r.Value)), Value: new(string(r.Value)),
			Expires: r.Expires}
	}
	file, is, _, err := compare(ctx, a.gateway, eventOf(record.Record{Value: s.Value}, !s.Delete),
		eventOf(s.Now, s.Now.Exists()))
	if err != nil {
		return nil, err
	}
	do, why, text := "change", "written "+shortTime(s.Version.Time()), fmt.Sprint(file, ", is ", is, " now")
	if s.Delete {
		do, why, text = "delete", "has no file", is.String()
	} else if !s.Now.Exists() {
		do, why, text = "create", "has no key", file.String()
	}
	return &step[int]{Change: s.Change, endsLock: s.Delete && s.Now.Holder() != "", newTTL: file.hidesTTL,
		action: do, reason: why, values: text}, nil
}
