package changecmd

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"os"
	"path"
	"strings"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/guards"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/plan"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

var Cp = cli.Command{
	Name: "cp", Args: "SOURCE DEST", About: "copies a key, or with -r all keys in a folder", JSON: guards.PlanJSON,
	More: `
  ringkv cp app/db/host app/db/host.old
  ringkv cp app/staging/limit app/prod/
  ringkv cp -r app/staging/ app/prod/

A copy has the type, flags and expiry time of its source. A DEST that ends in a slash is the
folder to copy the key into. A key that has a different value is overwritten only with
-replace.

With -r, app/staging/a becomes app/prod/a, with or without the slashes, and other keys in
DEST stay. The plan is printed first, and needs confirmation. Up to 1024 keys are copied
atomically, if together they fit the gateway's -max-value. If someone else has changed a
source or a destination since the plan, nothing is copied. Larger folders need -key-by-key.
Keys that a session holds are neither copied nor overwritten.

At the end, cp prints the ringkv undo command that rolls the change back. The exit status is 0
if DEST has all keys of the plan and Consul has no further keys of SOURCE, and otherwise 1.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc { return prepareCopy(flags, false) },
	Writes:  true, HasDiffs: true, NoMeans: "SOURCE doesn't exist",
}

// A copyRun is one invocation of cp or mv.
type copyRun struct {
	*guards.GuardedPlan
	moves    bool   // the sources are deleted
	from, to string // keys, or with -r folders
}

// prepareCopy is the prepare of cp, and of mv if moves is set.
func prepareCopy(flags *cli.Flags, moves bool) cli.RunFunc {
	action, effect := plan.Verb{Question: "Copy", Outcome: "copied"}, "A copy isn't locked, and an overwritten key keeps its lock"
	if moves {
		action, effect = plan.Verb{Question: "Move", Outcome: "moved"}, "Moving a locked key ends its lock, so a second "+
			"session can acquire the lock"
	}
	r, ask := copyRun{GuardedPlan: guards.NewGuardedPlan(flags, effect), moves: moves}, flags.YesFlag()
	r.Verb, r.Replan, r.Resume = action, "run "+flags.Name()+" again", "Run "+flags.Name()+" again to go on"
	recursive := flags.Bool("r", false, "take all keys in the folder SOURCE, and in its subfolders")
	flags.BoolVar(&r.Replace, "replace", false, "overwrite keys at DEST that have another value")
	flags.DryRunVar(&r.DryRun, "only print the plan")
	r.KeyByKeyFlag(flags)
	r.CheckFlag(flags)
	return func(ctx context.Context, c cli.Call) error {
		r.Single, c.MayAsk = !*recursive, c.MayAsk && *recursive
		r.Begin(c)
		if err := r.choosePlaces(); err != nil {
			return &settings.UsageError{Problem: err.Error()}
		} else if err := c.Gateway.CheckIsGateway(ctx); err != nil {
			return err
		}
		return r.run(ctx, ask)
	}
}

// choosePlaces sets from and to by the arguments.
func (r *copyRun) choosePlaces() error {
	switch r.from, r.to = r.Args[0], r.Args[1]; {
	case r.from != "" && r.to == "":
		return errors.New("DEST is empty: is a variable of the shell not set? " + r.topLevelAdvice())
	case r.from == "":
		return errors.New("SOURCE is empty: is a variable of the shell not set?")
	case !r.Single:
		r.from, r.to = cli.AsFolder(r.from), cli.AsFolder(r.to)
	case r.from == cli.AsFolder(r.from):
		return fmt.Errorf("%s is a folder: add -r", output.Printable(r.from))
	case r.to == cli.AsFolder(r.to):
		r.to += path.Base(r.from)
	}
	if r.from == r.to {
		return fmt.Errorf("the source and the destination are both %s", output.Printable(r.from))
	} else if !r.Single && strings.HasPrefix(r.to, r.from) {
		return fmt.Errorf("%s is inside of %s: choose a destination outside of the source", output.Printable(r.to),
			output.Printable(r.from))
	}
	return nil
}

func (r *copyRun) run(ctx context.Context, ask cli.AskFunc) error {
	r.Inform("planning to %s %s to %s, through the gateway %s", strings.ToLower(r.Verb.Question), output.Printable(r.from),
		output.Printable(r.to), r.Gateway)
	r.Undo.Places = []string{r.to}
	if r.moves {
		r.Undo.Places = []string{r.from, r.to} // undo takes the first for the source
	}
	propose := r.proposeFolder
	if r.Single {
		propose = r.proposeKey
	}
	if err := r.checkDestination(ctx, ask); err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	if err := r.CarryOut(ctx, ask, propose); err != nil {
		return r.explainSource(err)
	}
	if !r.Single {
		mentionNamesake(ctx, r.Call)
	}
	if !r.Single && !r.moves {
		if key, err := findInConsul(ctx, r.Call, r.from, func(string) bool { return true }); err != nil {
			return err
		} else if key != "" {
			return fmt.Errorf("the copy leaves out the keys that Consul has, such as %s: use ringkv get and put", output.Printable(key))
		}
	}
	switch {
	case r.Todo() == 0:
		r.Inform("%s is up to date", output.Printable(r.to))
	case r.moves && !r.Single && !r.DryRun:
		return checkEmptied(ctx, r.Call, r.from)
	}
	return nil
}

// checkDestination checks the name that the user has typed as DEST.
func (r *copyRun) checkDestination(ctx context.Context, ask cli.AskFunc) error {
	switch warning := guards.NameWarning(r.to, false); {
	case r.Args[1] == "/":
		if isFolder, _ := r.Gateway.HasKeysBelow(ctx, "/"); !isFolder { // an import can have made it
			return errors.New("a new key can't begin with a slash. " + r.topLevelAdvice())
		}
	case warning == "" || guards.CheckNewName(r.to) != nil: // the plan refuses such a name, unless its keys exist
	case r.Single && !r.DryRun:
		return guards.ConfirmName(ctx, r.Call, r.to, true, ask)
	default: // the warning belongs between the rows and their question
		r.Remarks = append(r.Remarks, warning)
		r.Gateway.MuteNameWarnings()
	}
	return nil
}

// topLevelAdvice says how to get keys to the top level. It can't be a DEST: / is a folder's name, and the empty name is
// most often an unset variable.
func (r *copyRun) topLevelAdvice() string {
	if r.Single {
		return "For the top level, write the key's new name as DEST: " + output.ShellWord(path.Base(r.from))
	}
	folder := cli.AsFolder(r.from)
	return fmt.Sprintf("The top level can't be a DEST. Name each folder and key of ringkv ls %s separately, as in "+
		"ringkv %s -r %s NAME/", output.ShellOperand(folder), r.Flags.Name(), output.ShellOperand(folder+"NAME/"))
}

// explainSource returns err, with the right command if SOURCE is no key because it is a file or a backup.
func (r *copyRun) explainSource(err error) error {
	if _, isMissing := errors.AsType[cli.NoError](err); !isMissing {
		return err
	}
	switch info, statErr := os.Stat(r.Arg()); {
	case guards.UrlScheme.MatchString(r.Arg()):
		return fmt.Errorf("%w. SOURCE names keys, and no URL: to read a backup, use ringkv restore", err)
	case statErr != nil:
		return err
	case info.IsDir():
		return fmt.Errorf("%w. To store the files of the directory of that name, run ringkv apply %s %s", err,
			output.ShellOperand(r.Arg()), output.ShellWord(cli.AsFolder(r.Args[1])))
	}
	key := r.Args[1]
	if key == cli.AsFolder(key) {
		key += path.Base(r.Arg())
	}
	return fmt.Errorf("%w. To store the file of that name, run ringkv put %s %s", err, output.ShellOperand(key),
		output.ShellWord("@"+r.Arg()))
}

func (r *copyRun) proposal(source, target record.Record) guards.Proposal {
	return guards.Proposal{Key: source.Key, Delete: r.moves, Check: !r.moves, Now: source, Target: &target}
}

// proposeKey is the proposer without -r.
func (r *copyRun) proposeKey(ctx context.Context, add func(guards.Proposal) error) error {
	source, err := keyspace.ReadArgument(ctx, r.Call)
	if err != nil {
		if isFolder, _ := r.Gateway.HasFolder(ctx, cli.AsFolder(r.from)); isFolder && errors.Is(err, client.ErrNoKey) {
			return fmt.Errorf("%s is a folder: add -r", output.Printable(r.from))
		}
		return err
	}
	target, err := r.Gateway.ReadRecord(ctx, r.to)
	if err != nil {
		return err
	}
	// cp(1) would copy into the folder, so a key of its name is hardly meant. A token may lack the right to list it.
	if isFolder, _ := r.Gateway.HasFolder(ctx, cli.AsFolder(r.to)); isFolder && !target.Exists() {
		return fmt.Errorf("%s is a folder: write %s to put the key into it", output.Printable(r.to),
			output.Printable(cli.AsFolder(r.to)))
	}
	return add(r.proposal(source, target))
}

// proposeFolder is the proposer with -r. Both folders are sorted, so it merges them in constant memory.
func (r *copyRun) proposeFolder(ctx context.Context, add func(guards.Proposal) error) error {
	var targets output.Spool[record.Record]
	defer targets.Close()
	versions, err := r.readTargets(ctx, targets.Add)
	if err != nil {
		return err
	}
	next, stop := iter.Pull2(targets.All())
	defer stop()
	found, more := record.Record{}, true
	hasEqual, hasOther := false, false
	err = eachInFolder(ctx, r.Call, r.Arg(), func(source record.Record) (err error) {
		target := record.Record{Key: r.to + source.Key[len(r.from):]}
		if strings.HasPrefix(target.Key, r.from) {
			return fmt.Errorf("%s would become %s, which is in the source folder: go by way of another folder",
				output.Printable(source.Key), output.Printable(target.Key))
		}
		for more && found.Key < target.Key {
			if found, err, more = next(); err != nil {
				return err
			}
		}
		if found.Key == target.Key {
			target = found
		}
		isEqual := target.Exists() && target.SameValue(source)
		hasEqual, hasOther = hasEqual || isEqual, hasOther || !isEqual
		return add(r.proposal(source, target))
	})
	if err != nil || r.moves || r.KeyByKey || !hasEqual || !hasOther {
		return err
	}
	// The two folders are snapshots of different moments. The commit notices a transaction in between by the versions
	// of the plan's keys, but a copy's plan leaves out the keys that are equal.
	later, err := r.readTargets(ctx, func(record.Record) error { return nil })
	if later != versions {
		r.Gateway.NoteTornRead()
	}
	return err
}

// readTargets calls do with each key of the destination, and returns a hash of their names and versions.
func (r *copyRun) readTargets(ctx context.Context, do func(record.Record) error) (versions string, _ error) {
	if r.Gateway.LeftOut() == "" { // only the sources that are in Consul are missing from the plan
		defer r.Gateway.ForgetLeftOut()
	}
	hash := sha256.New()
	err := client.ForEach(r.Gateway.Records(ctx, r.to), func(now record.Record) error {
		hash.Write(fmt.Appendf(nil, "%q %v\n", now.Key, now.Known()))
		return do(now)
	})
	return string(hash.Sum(nil)), err
}
