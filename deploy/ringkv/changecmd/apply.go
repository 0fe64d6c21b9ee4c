package changecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"ringkv/deploy/ringkv/internal/checkout"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/guards"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

var Apply = cli.Command{
	Name: "apply", Args: "DIR PREFIX", About: "makes the keys in the folder PREFIX equal to the files in DIR",
	More: `
  ringkv apply config app/
  ringkv apply -delete -yes config app/
  ringkv apply -delete -dry-run -check -p config app/
  ringkv apply -rollout web config app/

The file config/db/host is the key app/db/host. The plan is printed first, and needs
confirmation. All keys of the plan change atomically. If someone else has changed a key that
has a file since the plan, or with -delete any key of the folder, nothing changes. An atomic
change takes up to 1024 keys, whose new values together must fit the gateway's -max-value.
Larger plans need -key-by-key. Dot files and dot folders, such as .git, are ignored. The
exit status is 0 if the keys are equal to the files afterwards, and otherwise 1.

Keys keep their type and flags, and lose their TTL. A symbolic link must lead to a file in DIR
that is published too. ringkv export -dir makes DIR from a folder.

In a checkout, apply leaves out and names the untracked files that Git ignores. It fails if
such a file already has a key, or if -delete would delete a key whose name Git ignores. If Git
ignores DIR itself and tracks nothing in it, as with a build directory, apply takes all files,
and says so.

apply fails rather than delete the keys of files that Git has left out, as in a submodule that
isn't checked out, or store a placeholder file, such as a Git LFS pointer. With -delete,
it also fails if DIR is probably wrong: more than four keys would be deleted, and either under
a tenth of the keys have a file, or most keys have no file and at least half of the files are new.

apply skips locked keys, and the plan names them. A locked key that has no file doesn't
affect the exit status. With -delete, a key in Consul that has no file stays, and the exit
status is 1.

With -rollout, the keys change only after the machines of a service have had the change
wave by wave, and their health checks have passed. The first wave is the canary. If the change
is rolled back on those machines, the exit status is 3.`,
	JSON: guards.PlanJSON,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		a := applyRun{GuardedPlan: guards.NewGuardedPlan(flags, guards.DeletionEndsLock), rollout: newRolloutRun(flags)}
		ask := flags.YesFlag()
		flags.BoolVar(&a.scope.Delete, "delete", false,
			"also delete the keys that have no file, except keys that are named like dot files")
		a.KeyByKeyFlag(flags)
		a.CheckFlag(flags)
		trimFlag(flags, &a.scope.Trim, "each file")
		flags.BoolVar(&a.scope.AsIs, "as-is", false, "take DIR as it is, even if Git ignores files, has left some out or has "+
			"written placeholders such as LFS pointers, few keys in PREFIX have a file, or a file's name differs from a "+
			"key's only in its Unicode form")
		flags.DryRunVar(&a.DryRun,
			"only print the plan, and exit with status 1 unless it is empty")
		return func(ctx context.Context, c cli.Call) (err error) {
			a.Begin(c)
			a.scope.KeyByKey = a.KeyByKey || a.DryRun // a dry run shows a plan of any size
			a.NewValueFirst = true
			if a.folder, err = checkout.Folder(c.Args[1]); err != nil {
				return &settings.UsageError{Problem: err.Error()}
			}
			if err := a.rollout.checkFlags(flags, a.GuardedPlan); err != nil {
				return err
			}
			return a.run(ctx, ask)
		}
	},
	Writes: true, HasDiffs: true, NoMeans: "-dry-run finds a difference",
}

// An applyRun is one invocation of apply.
type applyRun struct {
	*guards.GuardedPlan
	folder  string
	scope   checkout.Scope
	rollout *rolloutRun
	// strayInConsul is a key that -delete would delete if Consul didn't have it, or "".
	strayInConsul string
}

func (a *applyRun) run(ctx context.Context, ask cli.AskFunc) error {
	verb := "applying %s to %s"
	if a.DryRun {
		verb = "comparing %s with %s"
	}
	a.Inform(verb+", through the gateway %s", output.Printable(a.Arg()), output.Printable(a.folder), a.Gateway)
	if warning := guards.NameWarning(a.folder, false); warning != "" && a.folder != "" {
		a.Hint("%s", warning)
	}
	a.Request.Path, a.Undo.Places = "/apply/"+a.folder, []string{a.folder}
	a.Replan, a.Resume = "apply again to see a new plan, with -key-by-key if keys keep changing", "Apply again to go on"
	a.scope.IsLocked = func(now record.Record) bool { return a.WhyLocked(now, record.Record{}) != "" }
	if a.rollout.isWanted() {
		ask = a.withRollout(ask)
		defer a.rollout.end(ctx)
	}
	switch err := a.CarryOut(ctx, ask, a.propose); {
	case errors.Is(err, checkout.ErrTooLarge) && a.rollout.isWanted():
		return fmt.Errorf("%w. With -rollout, only a smaller plan will do", err)
	case err != nil:
		return err
	case a.strayInConsul != "":
		return fmt.Errorf("keys without a file stay in %s, since Consul has them, such as %s: delete each with ringkv rm",
			output.Printable(a.folder), output.Printable(a.strayInConsul))
	case a.Todo() == 0:
		a.Inform("%s is up to date", output.Printable(a.folder))
	case a.DryRun && a.rollout.isWanted():
		return cmp.Or(a.rollout.prepare(ctx, a.GuardedPlan, a.folder), cli.AnswerNo(&settings.Exit{Status: 1}))
	case a.DryRun:
		return cli.AnswerNo(&settings.Exit{Status: 1})
	}
	return nil
}

// withRollout returns the confirmation of a plan by the user, and then by the machines of the rollout.
func (a *applyRun) withRollout(ask cli.AskFunc) cli.AskFunc {
	return func(ctx context.Context, question string) error {
		if err := a.rollout.prepare(ctx, a.GuardedPlan, a.folder); err != nil {
			return err
		}
		if err := ask(ctx, question); err != nil {
			return err
		}
		return a.rollout.run(ctx)
	}
}

// propose is a proposer of the keys that differ from their files.
func (a *applyRun) propose(ctx context.Context, add func(guards.Proposal) error) error {
	files, err := checkout.Open(ctx, a.Arg(), a.folder, a.scope)
	if err != nil {
		return err
	}
	defer files.Close()
	if err := files.CheckSizes(a.MaxBytes); err != nil {
		return err
	}
	a.FindRivals(ctx, a.folder, func(key string) bool {
		return files.Has(key) || (a.scope.Delete && strings.HasPrefix(key, a.folder))
	})
	a.Rest = plan.NewRestOfFolder(a.folder, a.scope.Delete, a.MaxBytes)
	if err := client.ForEach(a.Gateway.Records(ctx, a.folder), func(now record.Record) error {
		a.Rest.See(now, files.Has(now.Key))
		return files.Compare(now, a.scope)
	}); err != nil {
		return err
	}
	if err := a.Refuse(files.CheckOverlap(a.scope)); err != nil {
		return err
	}
	if a.scope.Delete {
		a.strayInConsul, err = findInConsul(ctx, a.Call, a.folder,
			func(key string) bool { return files.NeedsFile(key) && !files.Has(key) })
		if err != nil {
			return err
		}
	}
	files.Progress = output.Begin(ctx, output.Phase{Name: "reading the files"})
	steps, err := files.Plan(a.MaxBytes, a.scope)
	files.Progress.Finish()
	if err != nil {
		return err
	}
	a.Remarks = files.Remarks
	if files.Spared > 0 && !a.Quiet {
		a.Remarks = append(a.Remarks, fmt.Sprintf("keeping %s without a file: see -delete", output.Count(files.Spared, "key")))
	}
	var newlines gainedNewlines
	for _, s := range steps {
		if s.Now.Exists() && !s.Delete {
			newlines.note(s.Key, s.Now.Value, s.Value)
		}
	}
	a.Remarks = append(a.Remarks, newlines.warnings()...)
	progress := output.Begin(ctx, output.Phase{Name: "planning", Total: len(steps) + len(files.Locked)})
	defer progress.Finish()
	for _, s := range append(steps, files.Locked...) {
		progress.Add(1)
		a.Rest.LeaveToPlan(s.Key)
		next := guards.Proposal{Change: s.Change, Now: s.Now, Optional: s.Delete}
		if s.Delete {
			next.Reason = "has no file"
		} else if !s.Now.Exists() {
			next.Reason = "has no key"
		}
		if err := add(next); err != nil {
			return err
		}
	}
	return nil
}
