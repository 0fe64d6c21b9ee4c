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

	"ringkv/gateway/record"
	"ringkv/gateway/settings"
)

var undoCommand = command{
	name: "undo", args: "[KEY]", about: "makes KEY what it was, or all keys in a folder",
	more: `
  ringkv undo -to 14:05 app/db/host
  ringkv undo -to 14:05 app/
  ringkv undo -all -to 14:05

A folder ends in a slash. To undo a line of ringkv log, take the time of the one
before it. You first see what would change. Keys that somebody changes meanwhile
stay as they are. The exit status is 0 if all keys are what they were, and 1 if
not, or if no key is known at KEY. An undo can be undone.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		to := momentFlag(flags, "to", "bring back what was there at")
		all := flags.Bool("all", false, "undo changes of all keys, without KEY")
		yes := flags.Bool("yes", false, "don't ask")
		return func(ctx context.Context, c call) error {
			switch {
			case to.IsZero():
				return &settings.UsageError{Problem: "say when, as in ringkv undo -to 14:05 app/"}
			case *all && len(c.args) > 0:
				return &settings.UsageError{Problem: "-all means all keys: leave out KEY, or -all"}
			case !*all && c.arg() == "": // a variable of a script may be empty
				return &settings.UsageError{Problem: "name a key or a folder, as in ringkv undo -to 14:05 " +
					"app/. For all keys, write ringkv undo -all -to 14:05"}
			}
			confirm := askPerson
			if *yes {
				confirm = func(context.Context, string) error { return nil }
			}
			return undo(ctx, c, *to, confirm)
		}
	},
}

// undosAtOnce are under way. Each waits for disks, which can do many in one sync.
const undosAtOnce = 64

// An undoing is an undo under way.
type undoing struct {
	call
	to  record.Version
	add func(step) error         // to the plan
	bar *progressbar.ProgressBar // of the steps; nil before the first

	mu   sync.Mutex // guards what follows, and add
	todo int        // steps in the plan
	done int        // keys that were changed
	left int        // keys that were left alone
}

// A step is a key that is to be changed.
type step struct {
	Was event
	Tag string // of the value that it has now; empty if there is none
}

func undo(ctx context.Context, c call, to record.Version,
	confirm func(ctx context.Context, question string) error,
) error {
	what := "all keys"
	if c.arg() != "" {
		what = shown(c.arg())
	}
	hint("undoing %s to %s, through the gateway %s", what, understood(to), c.gateway)
	u, sure := &undoing{call: c, to: to}, false
	_, err := rows(ctx, c.out, "", undosAtOnce, func(add func(step) error) error {
		u.add = add
		printed, err := rows(ctx, c.out, "", atOnce, func(add func(change) error) error {
			return c.changes(ctx, to, add)
		}, u.plan)
		err = c.orUnchanged(ctx, to, printed, err)
		if err == nil && printed == 0 {
			hint("to undo a line of ringkv log, take the time of the one before it")
		} else if err == nil {
			u.mentionFolder(ctx)
		}
		if err == nil && u.todo > 0 {
			err = confirm(ctx, "Change "+keys(u.todo)+"? [y/N] ")
		}
		sure = err == nil
		u.bar = newProgress(int64(u.todo), nil, progressbar.OptionShowCount())
		return err
	}, u.do)
	if sure {
		_ = u.bar.Finish()
	}
	switch {
	case err != nil && !sure:
		return fmt.Errorf("nothing was changed: %w", err)
	case err != nil:
		return fmt.Errorf("stopped when %d of %s were changed: %w. Undo again to go on",
			u.done, keys(u.todo), err)
	case u.todo > 0:
		_, err = fmt.Fprintf(c.out, "%d of %s changed\n", u.done, keys(u.todo))
	}
	if err == nil && u.left > 0 {
		return &settings.Exit{Status: 1}
	}
	return err
}

// mentionFolder warns if only one key is undone, while the folder of that name has changed, too:
// `consul kv delete -recurse app` deletes both.
func (u *undoing) mentionFolder(ctx context.Context) {
	if u.slash() == "" {
		return
	}
	folder, found := call{gateway: u.gateway, args: []string{u.arg() + "/"}}, errors.New("found")
	if folder.changes(ctx, u.to, func(change) error { return found }) == found {
		hint("this is only the key %s. Keys in %s have changed, too: undo that folder as well",
			shown(u.arg()), shown(folder.arg()))
	}
}

// plan says what is to be done about a change, in a row for people.
func (u *undoing) plan(ctx context.Context, ch change) (row string, err error) {
	was, is, same, err := u.gateway.compare(ctx, ch.Was, ch.Is)
	if err != nil || same {
		return "", err
	}
	at := clock(ch.Is.Version.Time())
	do, why, text := "put back", "changed "+at, fmt.Sprint(was, ", is ", is, " now")
	switch {
	case was.over:
		do, why, text = "leave alone", "its ttl is over", was.String()
	case is.tag == "":
		do, why, text = "bring back", ch.Is.Change+"d "+at, was.String() // deleted, or expired
	case was.tag == "":
		do, why, text = "delete", "created "+clock(ch.First.Version.Time()), is.String()
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if was.over {
		u.left++
	} else {
		u.todo++
		err = u.add(step{ch.Was, is.tag})
	}
	return fmt.Sprintf("%s\t%s\t%s\t%s\n", shown(ch.Is.Key), do, why, text), err
}

// askPerson returns an error unless a person agrees.
func askPerson(ctx context.Context, question string) error {
	if !isTerminal(os.Stdin) {
		return errors.New("there is no terminal to ask at. Add -yes if you are sure")
	}
	fmt.Fprint(os.Stderr, question)
	answer := make(chan string, 1)
	go func() { // Only an answer ends this. If none comes, the program ends.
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

// do changes a key if it still holds what the plan says. Else it returns a line that says why not.
func (u *undoing) do(ctx context.Context, s step) (line string, err error) {
	r := request{method: http.MethodPost, path: "/undo/" + s.Was.Key,
		query: url.Values{"to": {u.to.String()}}, header: http.Header{"If-Match": {s.Tag}}}
	if s.Tag == "" {
		r.header = http.Header{"If-None-Match": {"*"}}
	}
	err = u.gateway.persist(ctx, func() (bool, error) {
		_, err := u.gateway.get(context.WithoutCancel(ctx), r, new(answer))
		return false, err
	})
	why := ""
	if f, ok := errors.AsType[*failure](err); ok && f.answer.Error == "precondition_failed" {
		why = u.overtaken(ctx, s, f.present)
	} else if ok && f.answer.Error == "conflict" {
		why = "its ttl is over"
	} else if err != nil {
		return "", fmt.Errorf("%s: %w", shown(s.Was.Key), err)
	}
	_ = u.bar.Add(1) // a terminal that is gone
	u.mu.Lock()
	defer u.mu.Unlock()
	if why == "" {
		u.done++
		return "", nil
	}
	u.left++
	return shown(s.Was.Key) + " stays: " + why + "\n", nil
}

// overtaken says why a key doesn't hold what the plan says. It returns nothing if the key is what
// it was: an answer to this undo may have been lost.
func (u *undoing) overtaken(ctx context.Context, s step, now record.Version) string {
	if now.IsZero() {
		return "somebody deleted it"
	}
	_, _, same, err := u.gateway.compare(ctx, s.Was, event{Key: s.Was.Key, Change: "put", At: now})
	if err == nil && same {
		return ""
	}
	return "somebody changed it at " + clock(now.Time())
}

func keys(n int) string {
	if n == 1 {
		return "1 key"
	}
	return fmt.Sprint(n, " keys")
}
