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
the gateway's -max-value together. Dot files and dot folders, such as .git, stay out. The
exit status is 0 if the keys are equal to the files afterwards, and otherwise 1.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		var a applyRun
		yes := flags.Bool("yes", false, "skip the confirmation; required without a terminal")
		flags.BoolVar(&a.deletes, "delete", false,
			"also delete the keys that have no file, except those with the names of dot files")
		flags.BoolVar(&a.dryRun, "dry-run", false,
			"only print the plan, and exit with status 1 unless it is empty")
		return func(ctx context.Context, c call) (err error) {
			a.call, a.confirm = c, confirmation(*yes)
			prefix := ""
			if len(c.args) > 1 {
				prefix = c.args[1]
			}
			if a.folder, err = checkout.Folder(prefix); err != nil {
				return &settings.UsageError{Problem: err.Error()}
			}
			return a.run(ctx)
		}
	},
}

// An applyRun is one invocation of apply.
type applyRun struct {
	call
	folder          string
	deletes, dryRun bool
	confirm         func(ctx context.Context, question string) error
}

func (a *applyRun) run(ctx context.Context) error {
	verb := "applying %s to %s"
	if a.dryRun {
		verb = "comparing %s with %s"
	}
	hint(verb+", through the gateway %s", output.Printable(a.arg()), output.Printable(a.folder),
		a.gateway)
	step, err := a.plan(ctx)
	keys := count(len(step.Changes), "key")
	switch {
	case err != nil:
	case len(step.Changes) == 0:
		hint("%s is up to date", output.Printable(a.folder))
		return nil
	case a.dryRun:
		hint("%s would change", keys)
		return &settings.Exit{Status: 1}
	default:
		hint("this will be one step")
		err = a.confirm(ctx, "Change "+keys+"? [y/N] ")
	}
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	return a.commit(ctx, step, "apply again to see a new plan")
}

// plan prints the plan, and returns it as a request that the gateway would take.
func (a *applyRun) plan(ctx context.Context) (step client.OneStep, err error) {
	step.Path = "/apply/" + a.folder
	files, err := checkout.Open(ctx, a.arg(), a.folder)
	if err != nil {
		return step, err
	}
	defer files.Close()
	maxBytes, err := a.gateway.DryRun(ctx, step)
	if err == nil {
		err = files.CheckSizes(maxBytes)
	}
	if err != nil {
		return step, err
	}
	keys := exporter{gateway: a.gateway, prefix: a.folder, bar: output.NewKeyCounter(io.Discard),
		write: func(line []byte) error {
			now, err := keyfile.ParseLine(line)
			if err != nil {
				return err
			}
			return files.Compare(now, a.deletes)
		}}
	err = keys.run(ctx, "/export")
	if _ = keys.bar.Finish(); err != nil {
		return step, err
	}
	steps, err := files.Plan(maxBytes)
	if err != nil {
		return step, err
	}
	for _, s := range steps {
		step.Changes = append(step.Changes, s.Change)
	}
	_, err = a.gateway.DryRun(ctx, step)
	f, failed := errors.AsType[*client.Failure](err)
	if err != nil && (!a.dryRun || !failed || f.Status != http.StatusForbidden) { // CI may only read
		return step, err
	}
	_, err = output.PrintRows(ctx, a.out, "", 1, func(add func(int) error) (err error) {
		for i := 0; i < len(steps) && err == nil; i++ {
			err = add(i)
		}
		return err
	}, func(ctx context.Context, i int) (string, error) { return a.row(ctx, steps[i]) })
	if files.Spared > 0 {
		hint("keeping %s without a file: see -delete", count(files.Spared, "key"))
	}
	return step, err
}

// row returns the line of the plan for one key, with the columns of undo's.
func (a *applyRun) row(ctx context.Context, s checkout.Step) (string, error) {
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
		return "", err
	}
	do, why, text := "change", "written "+shortTime(s.Version.Time()), fmt.Sprint(file, ", is ", is, " now")
	if s.Delete {
		do, why, text = "delete", "has no file", is.String()
	} else if !s.Now.Exists() {
		do, why, text = "create", "has no key", file.String()
	}
	return fmt.Sprintf("%s\t%s\t%s\t%s\n", output.Printable(s.Key), do, why, text), nil
}
