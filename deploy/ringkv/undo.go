package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"

	"github.com/schollz/progressbar/v3"

	"ringkv/deploy/internal/checkout"
	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/changeset"
	"ringkv/gateway/record"
	"ringkv/gateway/settings"
)

var undoCommand = command{
	name: "undo", args: "[KEY]", about: "restores KEY, or all keys in a folder, to a point in time",
	more: `
  ringkv undo -to 14:05 app/db/host
  ringkv undo -to 14:05 app/
  ringkv undo -all -to 14:05

A folder ends in a slash. To revert a line of ringkv log, use the time of the line
before it. The plan is printed first, and needs confirmation. Up to 1024 keys are
restored in one step, or none is if someone else changes one of them in the meantime.
Larger plans go key by key, and leave such keys alone. undo says beforehand which it
will be. The exit status is 0 if all keys were restored, and 1 if not, or if no key is
known at KEY. An undo is an ordinary write, so it can be undone too.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		to := timeFlag(flags, "to", "restore the state at")
		all := flags.Bool("all", false, "restore all keys of the cluster; takes no KEY")
		yes := flags.Bool("yes", false, "skip the confirmation; required without a terminal")
		keyByKey := flags.Bool("key-by-key", false, "restore a folder key by key, not in one step. Clients "+
			"see each state in between, but a key that keeps changing doesn't hold up the others")
		return func(ctx context.Context, c call) error {
			switch {
			case to.IsZero():
				return &settings.UsageError{Problem: "say when, as in ringkv undo -to 14:05 app/"}
			case *all && len(c.args) > 0:
				return &settings.UsageError{Problem: "-all means all keys: leave out KEY, or -all"}
			case !*all && c.arg() == "": // an unset variable in a script must not mean all keys
				return &settings.UsageError{Problem: "name a key or a folder, as in ringkv undo -to 14:05 " +
					"app/. For all keys, write ringkv undo -all -to 14:05"}
			}
			return undo(ctx, c, *to, *keyByKey, confirmation(*yes))
		}
	},
}

// undoConcurrency is the number of writes in flight. It is high because each waits for an fsync,
// which group commit shares among them.
const undoConcurrency = client.Concurrency

// An undoRun is the state of an undo in progress.
type undoRun struct {
	call
	to  record.Version
	add func(step) error         // appends a step to the plan
	bar *progressbar.ProgressBar // counts the steps done; nil until the plan is made

	mu      sync.Mutex // guards what follows, and add
	todo    int        // steps in the plan
	done    int        // keys that were changed
	skipped int        // keys that were left alone

	oneStep  []changeset.Change // the steps, as long as they are few enough for one request
	replaced int64              // bytes of the values that the steps replace
}

// errOneStep ends the work key by key before it begins.
var errOneStep = errors.New("the plan is carried out in one step")

// A step is a key that is to be changed.
type step struct {
	Was event
	Tag string // the ETag of the key's current value; empty if it has none
}

func undo(ctx context.Context, c call, to record.Version, keyByKey bool,
	confirm func(ctx context.Context, question string) error,
) error {
	what := "all keys"
	if c.arg() != "" {
		what = printable(c.arg())
	}
	hint("undoing %s to %s, through the gateway %s", what, timeWithZone(to), c.gateway)
	u, confirmed := &undoRun{call: c, to: to}, false
	_, err := output.PrintRows(ctx, c.out, "", undoConcurrency, func(add func(step) error) error {
		u.add = add
		printed, err := output.PrintRows(ctx, c.out, "", requestConcurrency,
			func(add func(change) error) error { return c.changes(ctx, to, add) }, u.plan)
		err = c.explainEmptyHistory(ctx, to, printed, err)
		if err == nil && printed == 0 {
			hint("to undo a line of ringkv log, take the time of the one before it")
		} else if err == nil {
			u.mentionFolder(ctx)
		}
		oneStep := false
		if err == nil && u.todo > 0 && u.folderAdvice() == "" {
			oneStep, err = u.announce(ctx, keyByKey)
		}
		if err == nil && u.todo > 0 {
			err = confirm(ctx, "Change "+count(u.todo, "key")+"? [y/N] ")
		}
		if err == nil && oneStep {
			return errOneStep
		}
		confirmed = err == nil
		u.bar = output.NewProgress(int64(u.todo), nil, progressbar.OptionShowCount())
		return err
	}, u.do)
	if confirmed {
		_ = u.bar.Finish()
	}
	switch {
	case errors.Is(err, errOneStep):
		err = u.commit(ctx, u.request(), "undo again to see a new plan, with -key-by-key if keys keep changing")
	case err != nil && !confirmed:
		return fmt.Errorf("nothing was changed: %w", err)
	case err != nil:
		return fmt.Errorf("stopped when %d of %s were changed: %w. Undo again to go on",
			u.done, count(u.todo, "key"), err)
	case u.todo > 0:
		_, err = fmt.Fprintf(c.out, "%d of %s changed\n", u.done, count(u.todo, "key"))
	}
	if err == nil && u.skipped > 0 {
		return &settings.Exit{Status: 1}
	}
	return err
}

// request returns the plan as one step.
func (u *undoRun) request() client.OneStep {
	return client.OneStep{Path: "/undo/" + u.arg(), Query: url.Values{"to": {u.to.String()}}, Changes: u.oneStep}
}

// announce tells the user whether the plan for a folder will be one step, and reports whether that takes
// a transaction.
func (u *undoRun) announce(ctx context.Context, keyByKey bool) (transaction bool, err error) {
	why := checkout.CheckReplaced(u.todo, u.replaced)
	switch {
	case u.todo == 1:
		why = nil
	case keyByKey:
		why = errors.New("-key-by-key is set")
	case why == nil:
		_, why = u.gateway.DryRun(ctx, u.request())
		f, failed := errors.AsType[*client.Failure](why)
		switch {
		case why == nil:
		case !failed:
			return false, why
		// An older gateway takes the folder for a key, and misses the condition or the permission for that.
		case f.Status == http.StatusBadRequest, f.Status == http.StatusForbidden && f.Key == u.arg():
			why = errors.New("the gateway is too old for one step")
		case f.Status != http.StatusRequestEntityTooLarge && f.Status != http.StatusNotImplemented:
			return false, fmt.Errorf("%w. To restore keys until that one fails, add -key-by-key", why)
		}
	}
	if why != nil {
		hint("this will go key by key, and clients may see each state in between: %v", why)
		return false, nil
	}
	hint("this will be one step")
	return u.todo > 1, nil
}

// mentionFolder warns if only one key is undone, while the folder of that name has changed, too:
// `consul kv delete -recurse app` deletes both.
func (u *undoRun) mentionFolder(ctx context.Context) {
	if u.folderAdvice() == "" {
		return
	}
	folder, found := call{gateway: u.gateway, args: []string{u.arg() + "/"}}, errors.New("found")
	if folder.changes(ctx, u.to, func(change) error { return found }) == found {
		hint("this is only the key %s. Keys in %s have changed, too: undo that folder as well",
			printable(u.arg()), printable(folder.arg()))
	}
}

// plan adds the step that reverts a change, if one is needed and possible, and returns its row for
// the user.
func (u *undoRun) plan(ctx context.Context, ch change) (row string, err error) {
	was, is, same, err := compare(ctx, u.gateway, ch.Was, ch.Is)
	if err != nil || same {
		return "", err
	}
	at := shortTime(ch.Is.Version.Time())
	do, why, text := "put back", "changed "+at, fmt.Sprint(was, ", is ", is, " now")
	skip := was.expired || record.Protected(ch.Is.Key)
	switch {
	case record.Protected(ch.Is.Key):
		do, why, text = "leave alone", "only gateways write it", was.String()
	case was.expired:
		do, why, text = "leave alone", "its ttl is over", was.String()
	case is.tag == "":
		do, why, text = "bring back", ch.Is.Change+"d "+at, was.String() // deleted, or expired
	case was.tag == "":
		do, why, text = "delete", "created "+shortTime(ch.First.Version.Time()), is.String()
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if skip {
		u.skipped++
	} else {
		u.todo++
		u.replaced += is.size
		if u.todo <= changeset.MaxKeys {
			version, _ := record.ParseVersion(strings.TrimSuffix(strings.Trim(is.tag, `"`), "-raw")) // or zero
			u.oneStep = append(u.oneStep, changeset.Change{Key: ch.Is.Key, Version: version})
		}
		err = u.add(step{ch.Was, is.tag})
	}
	return fmt.Sprintf("%s\t%s\t%s\t%s\n", printable(ch.Is.Key), do, why, text), err
}

// confirmation returns the function that asks the user, unless -yes is set.
func confirmation(yes bool) func(ctx context.Context, question string) error {
	if yes {
		return func(context.Context, string) error { return nil }
	}
	return confirmOnTerminal
}

// confirmOnTerminal prompts the user, and returns an error unless the answer is yes.
func confirmOnTerminal(ctx context.Context, question string) error {
	if !output.IsTerminal(os.Stdin) {
		return errors.New("there is no terminal to ask at. Add -yes if you are sure")
	}
	fmt.Fprint(os.Stderr, question)
	answer := make(chan string, 1)
	go func() { // A read from a terminal can't be cancelled, so this may last until the program exits.
		line, _ := bufio.NewReader(os.Stdin).ReadString('\n')
		answer <- line
	}()
	line := ""
	select {
	case line = <-answer:
	case <-ctx.Done():
	}
	if !strings.HasSuffix(line, "\n") {
		fmt.Fprintln(os.Stderr)
	}
	if line = strings.ToLower(strings.TrimSpace(line)); line == "y" || line == "yes" {
		return nil
	}
	return cmp.Or(context.Cause(ctx), errors.New("the answer was no"))
}

// do restores a key if it still has the value that the plan saw. Otherwise it returns a line that
// says why the key was skipped.
func (u *undoRun) do(ctx context.Context, s step) (line string, err error) {
	r := client.Request{Method: http.MethodPost, Path: "/undo/" + s.Was.Key,
		Query: url.Values{"to": {u.to.String()}}, Header: http.Header{"If-Match": {s.Tag}}}
	if s.Tag == "" {
		r.Header = http.Header{"If-None-Match": {"*"}}
	}
	err = u.gateway.Retry(ctx, func() (bool, error) {
		_, err := u.gateway.FetchJSON(context.WithoutCancel(ctx), r, new(client.Answer))
		return false, err
	})
	why := ""
	if f, ok := errors.AsType[*client.Failure](err); ok && f.Answer.Error == "precondition_failed" {
		why = u.explainConflict(ctx, s, f.Present)
	} else if ok && f.Answer.Error == "conflict" {
		why = "its ttl is over"
	} else if err != nil {
		return "", fmt.Errorf("%s: %w", printable(s.Was.Key), err)
	}
	_ = u.bar.Add(1) // fails only if the terminal is gone
	u.mu.Lock()
	defer u.mu.Unlock()
	if why == "" {
		u.done++
		return "", nil
	}
	u.skipped++
	return staysLine(s.Was.Key, why), nil
}

// explainConflict says why a key no longer has the value that the plan saw. It returns the empty
// string if the key is already restored: the response to an earlier attempt may have been lost.
func (u *undoRun) explainConflict(ctx context.Context, s step, now record.Version) string {
	if now.IsZero() {
		return changedBySomebody(now)
	}
	_, _, same, err := compare(ctx, u.gateway, s.Was, event{Key: s.Was.Key, Change: "put", At: now})
	if err == nil && same {
		return ""
	}
	return changedBySomebody(now)
}

// count returns a number with its noun, in the singular or the plural.
func count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}
