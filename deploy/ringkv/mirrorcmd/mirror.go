// Package mirrorcmd has the commands mirror and promote. Package mirror does their work.
package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/guards"
	"ringkv/deploy/ringkv/internal/mirror"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/record"
)

var Mirror = cli.Command{
	Name: "mirror", Args: "[FOLDER] [DEST]", About: "keeps a copy of another cluster's FOLDER, until it is stopped",
	JSON: "with -replace: " + guards.PlanJSON, Writes: true,
	More: `
  ringkv mirror -from https://gw.dc1:8001 app/
  ringkv mirror -from https://gw.dc1:8001 -exclude private/ global/ default/
  ringkv mirror -from https://gw.dc2:8001 -replace app/

The copy is in the cluster of -gateway, under the name DEST or else FOLDER. It changes by
whole transactions, unless more than 1023 keys or -max-value bytes have to change at once.
The command survives outages of either cluster, waits while the target is full, and resumes
after a restart. A second mirror of the same folder stands by. ringkv status shows the lag.

It exits with 1, and changes nothing more, if the source has become another cluster, hides
keys from the token or loses too many keys, if someone else writes to the copy, and after
ringkv promote. Each start checks all that again, so a service may restart it. A new mirror
only adds keys, unless it has -replace.

A mirror serves disaster recovery: ringkv promote fails over to the copy. Like a backup, the
copy doesn't include the keys that are deleted when their session ends. One mirror copies one
folder: DEST is its destination, and not a second folder.

Consul's variables apply only to the target. The source has RINGKV_FROM_TOKEN,
RINGKV_FROM_TOKEN_FILE, RINGKV_FROM_AUTH, RINGKV_FROM_SSL, RINGKV_FROM_SSL_VERIFY,
RINGKV_FROM_CACERT, RINGKV_FROM_CAPATH, RINGKV_FROM_TLS_SERVER_NAME, RINGKV_FROM_CLIENT_CERT
and RINGKV_FROM_CLIENT_KEY. If a token is rejected, its file is read again.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		f := &mirrorFlags{ask: flags.YesFlag()}
		flags.StringVar(&f.from, "from", "", "`address` of a gateway of the source cluster, as host:port or a URL, or several "+
			"separated by commas")
		flags.BoolVar(&f.all, "all", false, "mirror all keys; takes no FOLDER")
		flags.BoolVar(&f.once, "once", false, "end when the copy has all writes from before the command began")
		flags.BoolVar(&f.replace, "replace", false, "make the copy equal to the source, whatever it has now: name the "+
			"keys that would be changed or deleted, and ask. Implies -once")
		flags.DryRunVar(&f.dryRun, "with -replace: only name the keys")
		flags.BoolVar(&f.includeLocked, "include-locked", false, "with -replace: also delete keys that a session holds "+
			"as a lock in the target. A second session can then acquire those locks")
		flags.IntVar(&f.maxDelete, "max-delete", 50, "stop before the folder loses more than this `percentage` of its "+
			"keys, and at least 10, within a minute. Keys that the running mirror has added in the last hour, after "+
			"its first copy, don't count. 100 allows any deletion, as a queue needs, and lets a new mirror start "+
			"from an empty folder")
		flags.RepeatableFunc("exclude", "leave out the keys whose names begin with this `prefix` after the folder's name. "+
			"The source still sends them. May be repeated", func(prefix string) error {
			f.exclude = append(f.exclude, prefix)
			return nil
		})
		return f.run
	},
}

type mirrorFlags struct {
	from                       string
	all, once, replace, dryRun bool
	includeLocked              bool
	maxDelete                  int
	exclude                    []string
	ask                        cli.AskFunc
}

// errDryRun ends a mirror once its plan is printed.
var errDryRun = errors.New("this is a dry run")

func (f *mirrorFlags) run(ctx context.Context, c cli.Call) error {
	if err := f.check(c); err != nil {
		return &settings.UsageError{Problem: err.Error()}
	}
	source, err := ConnectToSource(c.Console, c.Version, f.from)
	if err != nil {
		return &settings.UsageError{Problem: err.Error()}
	}
	slices.Sort(f.exclude)
	o := mirror.Options{Console: c.Console, Source: source, Target: c.Gateway, Exclude: slices.Compact(f.exclude),
		MaxDelete: f.maxDelete, Once: f.once}
	if !f.all {
		o.From, o.Folder = c.Args[0], c.Args[len(c.Args)-1]
	}
	if f.replace {
		return f.runReplace(ctx, c, o)
	}
	err = mirror.Run(ctx, o)
	if ctx.Err() != nil && !f.once { // a signal is how a service ends
		return nil
	}
	return err
}

func (f *mirrorFlags) runReplace(ctx context.Context, c cli.Call, o mirror.Options) error {
	outcome := plan.Outcome{DryRun: f.dryRun}
	o.Once = true // so that no service can keep the flag
	o.Replace = func(ctx context.Context, r mirror.Replacement) error {
		if !r.IsFurther {
			outcome.Planned = 0
		}
		outcome.Planned += r.LossCount
		return f.confirm(ctx, c, r)
	}
	switch err := mirror.Run(ctx, o); {
	case err == nil:
		outcome.Changed = outcome.Planned
	case !errors.Is(err, errDryRun):
		return err
	}
	if c.JSON {
		return output.ExplainLostOutcome(c.PrintJSON(outcome))
	}
	return nil
}

// ConnectToSource returns a client of the gateway that -from names. There is no default.
func ConnectToSource(console *output.Console, version, address string) (*client.Client, error) {
	if address == "" {
		return nil, errors.New("name a gateway of the source cluster with -from")
	}
	source, err := client.NewSource(console, address)
	if err != nil {
		return nil, err
	}
	source.RequireRelease(settings.Version(version), true)
	return source, nil
}

// check returns an error unless the flags and the arguments make sense together.
func (f *mirrorFlags) check(c cli.Call) error {
	switch {
	case f.dryRun && !f.replace:
		return errors.New("-dry-run goes with -replace")
	case f.includeLocked && !f.replace:
		return errors.New("-include-locked goes with -replace")
	case f.maxDelete < 0 || f.maxDelete > 100:
		return errors.New("-max-delete is a percentage from 0 to 100")
	}
	if err := checkMirrorFolders(c.Args, f.all); err != nil {
		return err
	}
	for _, prefix := range f.exclude {
		// A prefix that is written in full would match nothing, and its keys would be copied.
		isInFull := strings.HasPrefix(prefix, "/") || (!f.all && strings.HasPrefix(prefix, c.Arg()))
		if isInFull || keyname.Check(prefix) != nil {
			return fmt.Errorf("-exclude %q: name what follows the folder, such as private/ for app/private/", prefix)
		}
	}
	return nil
}

// checkMirrorFolders checks the arguments of mirror and promote. An unset variable in a script must not mean all keys.
func checkMirrorFolders(names []string, all bool) error {
	const advice = "name a folder with its slash, such as app/, or else give -all"
	if all && len(names) > 0 {
		return errors.New("-all means all keys: leave out FOLDER, or -all")
	} else if !all && len(names) == 0 {
		return errors.New(advice)
	}
	for _, name := range names {
		switch err := keyname.CheckPath(name); {
		case !strings.HasSuffix(name, "/"):
			return fmt.Errorf("%q is no folder: %s", name, advice)
		case err != nil:
			return fmt.Errorf("%s: %w", output.Printable(name), err)
		case strings.HasPrefix(name, record.ReservedPrefix):
			return fmt.Errorf("%s has a cluster's own state, which is never mirrored: name another folder", record.ReservedPrefix)
		}
	}
	return nil
}

// confirm prints the plan of -replace, and returns nil if the user agrees to it.
func (f *mirrorFlags) confirm(ctx context.Context, c cli.Call, r mirror.Replacement) error {
	p := &plan.Plan{Env: guards.PlanEnv(c), DryRun: f.dryRun, Verb: plan.Verb{Question: "Replace", Outcome: "replaced"}}
	defer p.Close()
	p.FindAuthors(ctx, func(yield func(*plan.Step) bool) {
		for loss, err := range r.Losses {
			if err != nil || !yield(stepOfLoss(loss)) { // addSteps reports the error
				return
			}
		}
	})
	addSteps := func(add func(*plan.Step) error) error {
		return client.ForEach(r.Losses, func(loss mirror.Loss) error { return add(stepOfLoss(loss)) })
	}
	row := func(_ context.Context, s *plan.Step) (string, error) { return p.Add(s) }
	if _, err := output.PrintRows(ctx, p.RowsOut(), "", 1, addSteps, row); err != nil {
		return err
	}
	p.Remark()
	remarkOnReplacement(c, r)
	if p.EndsLocks() && !f.includeLocked {
		return errors.New("these keys stay, since a lock could get two holders: stop its holder, or add -include-locked")
	}
	if f.dryRun {
		c.Inform("%s of %s would be changed or deleted", output.Count(p.Todo(), "key"), c.Gateway)
		return errDryRun
	}
	if p.Todo() > 0 {
		c.Inform("these are keys of %s", c.Gateway)
	}
	switch err := p.Confirm(ctx, f.ask); {
	case err != nil && r.IsFurther:
		return fmt.Errorf("these keys stay, so the copy is incomplete: %w", err)
	case err != nil:
		return fmt.Errorf("nothing was changed: %w", err)
	}
	return nil
}

// remarkOnReplacement says what -replace does besides the rows of its plan. Quiet mode shows that only before a question.
func remarkOnReplacement(c cli.Call, r mirror.Replacement) {
	say := c.Inform
	if c.MayAsk && r.LossCount > 0 {
		say = c.Hint
	}
	if r.IsFurther {
		say("the source has changed since the first plan, which didn't have these keys")
	}
	if r.NewKeys > 0 {
		say("this creates %s that only the source has", output.Count(r.NewKeys, "key"))
	}
	if r.EndsPromotion {
		say("the folder is promoted. This makes it a mirror's copy again, to which clients must not write")
	}
}

func stepOfLoss(loss mirror.Loss) *plan.Step {
	s := &plan.Step{Key: loss.Key, Version: loss.Version, Action: "change",
		Reason: "written " + output.ShortTime(loss.Version.Time()), Note: "differs from the source"}
	if loss.IsDeletion {
		s.Action, s.Note, s.EndsLock = "delete", "not in the source", loss.IsLocked
	}
	if !s.EndsLock && (loss.IsLocked || record.IsSemaphoreKey(loss.Key)) {
		s.ChangedLock = loss.Key
	}
	if loss.EndsWithSession {
		s.Note = "ends with its session in the source"
	}
	return s
}
