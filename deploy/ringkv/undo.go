package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"

	"ringkv/deploy/internal/checkout"
	"ringkv/deploy/internal/client"
	"ringkv/gateway/changeset"
	"ringkv/gateway/keyname"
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
known at KEY. An undo is an ordinary write, so it can be undone too.

Keys that a session holds stay as they are, and those that had to end with their session
stay away. The plan names them. In a folder, they don't count for the exit status.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		to := timeFlag(flags, "to", "restore the state at")
		all := flags.Bool("all", false, "restore all keys of the cluster; takes no KEY")
		ask := yesFlag(flags)
		var includeLocked bool
		includeLockedFlag(flags, &includeLocked, deletionEndsLock+". Keys that had to end with their "+
			"session come back without it")
		includeShadowed := flags.Bool("include-shadowed", false, "also restore keys that have left -consul-keys since "+
			"that time. They get what ringkv had under their names, and not Consul's values")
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
			u := &undoRun{to: *to, includeShadowed: *includeShadowed, plan: plan[change]{call: c, includeLocked: includeLocked}}
			return u.run(ctx, *keyByKey, ask)
		}
	},
}

// An undoRun is one invocation of undo.
type undoRun struct {
	plan[change]
	to              record.Version
	includeShadowed bool
	sawShadowed     atomic.Bool // a key is left alone for want of includeShadowed
}

func (u *undoRun) run(ctx context.Context, keyByKey bool, ask askFunc) error {
	what := "all keys"
	if u.arg() != "" {
		what = printable(u.arg())
	}
	hint("undoing %s to %s, through the gateway %s", what, timeWithZone(u.to), u.gateway)
	u.resume, u.replan = "Undo again to go on", "undo again to see a new plan, with -key-by-key if keys keep changing"
	u.request = client.OneStep{Path: "/undo/" + u.arg(), Query: url.Values{"to": {u.to.String()}}}
	if keyname.CheckPath(u.arg()) != nil { // the body names its keys in full anyway
		u.request.Path = "/undo/"
	}
	if u.includeShadowed {
		u.request.Query.Set("include-shadowed", "")
	}
	u.writeKey = u.restoreKey
	defer u.steps.Close()
	err := u.prepare(ctx, keyByKey)
	if err == nil && u.todo > 0 && !u.includeShadowed {
		err = checkGuardsOldCopies(ctx, u.gateway)
	}
	if err == nil {
		err = u.confirm(ctx, ask)
	}
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	return u.commit(ctx)
}

// prepare prints the plan, with what the user should know before confirming it.
func (u *undoRun) prepare(ctx context.Context, keyByKey bool) error {
	printed, err := u.print(ctx, requestConcurrency,
		func(add func(change) error) error { return u.changes(ctx, u.to, asSnapshot, add) }, u.revert)
	if u.sawShadowed.Load() {
		hint("leaving keys alone that have left -consul-keys since that time: see -include-shadowed")
	}
	switch err = u.explainEmptyHistory(ctx, u.to, printed, err); {
	case err != nil:
		return err
	case printed == 0:
		hint("to undo a line of ringkv log, take the time of the one before it")
	case u.folderAdvice() != "":
		u.mentionFolder(ctx)
	case u.todo > 0:
		u.mentionLocks(ctx)
		u.atomic, err = u.announce(ctx, keyByKey)
	}
	return err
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
		_, why = u.gateway.DryRun(ctx, u.request)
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

// mentionLocks warns of a program that is running in the folder. It may have cached what the undo changes.
func (u *undoRun) mentionLocks(ctx context.Context) {
	var holders map[string]string
	// Release 0.4 has no such route.
	_, err := u.gateway.FetchJSON(ctx, client.Request{Path: "/locks", Query: url.Values{"prefix": {u.arg()}}}, &holders)
	if keys := slices.Sorted(maps.Keys(holders)); err == nil && len(keys) > 0 {
		hint("a running program holds the lock %s. If it caches these keys, as Vault does, it won't notice the undo: "+
			"stop it first", printable(keys[0]))
	}
}

// mentionFolder warns if only one key is undone, while the folder of that name has changed, too:
// `consul kv delete -recurse app` deletes both.
func (u *undoRun) mentionFolder(ctx context.Context) {
	folder, found := call{gateway: u.gateway, args: []string{u.arg() + "/"}}, errors.New("found")
	if folder.changes(ctx, u.to, asItComes, func(change) error { return found }) == found {
		hint("this is only the key %s. Keys in %s have changed, too: undo that folder as well",
			printable(u.arg()), printable(folder.arg()))
	}
}

// revert returns the step that reverts a change, nil if none is needed.
func (u *undoRun) revert(ctx context.Context, ch change) (*step[change], error) {
	was, is, same, err := compare(ctx, u.gateway, ch.Was, ch.Is)
	if err != nil || same {
		return nil, err
	}
	at := shortTime(ch.Is.Version.Time())
	do, why, text := "put back", "changed "+at, fmt.Sprint(was, ", is ", is, " now")
	spared := ""
	if !u.includeLocked {
		spared = changeset.Spared(ch.Is.lockState(), ch.Was.lockState())
	}
	switch {
	case spared != "":
		// A leader that has changed is no reason for the undo of its folder to fail.
		return &step[change]{Change: changeset.Change{Key: ch.Is.Key}, spared: true, skip: u.folderAdvice() != "",
			action: "leave alone", reason: spared, values: text}, nil
	case record.Protected(ch.Is.Key):
		do, why, text = "leave alone", "only gateways write it", was.String()
	case ch.Is.WasShadowed && !u.includeShadowed:
		do, why = "leave alone", "Consul may have had it"
		u.sawShadowed.Store(true)
	case was.expired:
		do, why, text = "leave alone", "its ttl is over", was.String()
	case is.tag == "":
		do, why, text = "bring back", ch.Is.Change+"d "+at, was.String() // deleted, or expired
	case was.tag == "":
		do, why, text = "delete", "created "+shortTime(ch.First.Version.Time()), is.String()
	}
	version, _ := record.ParseVersion(strings.TrimSuffix(strings.Trim(is.tag, `"`), "-raw")) // or zero
	return &step[change]{Change: changeset.Change{Key: ch.Is.Key, Version: version}, Item: change{Was: ch.Was},
		Tag: is.tag, replaces: is.size, skip: do == "leave alone", endsLock: do == "delete" && ch.Is.Session != "",
		newTTL: was.hidesTTL, action: do, reason: why, values: text}, nil
}

// restoreKey is the plan's writeKey.
func (u *undoRun) restoreKey(ctx context.Context, s *step[change]) (whyNot string, err error) {
	r := client.Request{Method: http.MethodPost, Path: "/undo/", Key: s.Key,
		Query: u.request.Query, Header: http.Header{"If-Match": {s.Tag}}}
	if s.Tag == "" {
		r.Header = http.Header{"If-None-Match": {"*"}}
	}
	uncertain := false
	err = u.gateway.Retry(ctx, func() (bool, error) {
		_, err := u.gateway.FetchJSON(context.WithoutCancel(ctx), r, new(client.Answer))
		f, failed := errors.AsType[*client.Failure](err)
		uncertain = uncertain || !failed || !f.NoEffect
		return false, err
	})
	if f, ok := errors.AsType[*client.Failure](err); ok && f.Answer.Error == "precondition_failed" {
		return u.explainConflict(ctx, s.Item.Was, f.Present), nil
	} else if ok && f.Answer.Error == "conflict" {
		return "its ttl is over", nil
	} else if err != nil && uncertain {
		return "", fmt.Errorf("%w. The cause: %w", client.ErrUnknown, err)
	}
	return "", err
}

// explainConflict says why a key no longer has the value that the plan saw. It returns the empty
// string if the key is already restored: the response to an earlier attempt may have been lost.
func (u *undoRun) explainConflict(ctx context.Context, was event, now record.Version) string {
	if now.IsZero() {
		return changedBySomebody(now)
	}
	_, _, same, err := compare(ctx, u.gateway, was, event{Key: was.Key, Change: "put", At: now})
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
