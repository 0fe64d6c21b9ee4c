package historycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/erasure"
	"ringkv/hashring/protocol/record"
)

// This file keeps erase from reporting success for a name that isn't the key which the user meant. The nodes' files may
// have a value that history doesn't show, so only the erasure itself proves that a name has nothing.

// warnOfName is a part of the question. It says if the name is that of a folder, or of no key in history.
func warnOfName(ctx context.Context, c cli.Call, now erasable) {
	if len(now.current.Value) > 0 {
		return
	}
	if hasValues, err := logHasValues(ctx, c); err != nil || hasValues {
		return // checkErasedName decides
	}
	if isFolder, _ := namesFolder(ctx, c); isFolder {
		c.Hint("%v. Go on only if a key had that very name before history begins", errFolder(ctx, c))
	} else if !now.current.Exists() {
		c.Hint("history has no value of %s, so only the nodes' files may: check the name", output.Printable(c.Arg()))
	}
}

// checkErasedName returns an error if an erasure has succeeded only because its name is wrong.
func checkErasedName(ctx context.Context, c cli.Call, found erasure.Found) error {
	if found == erasure.FoundValues {
		return nil
	}
	if found == erasure.FoundCurrent {
		return fmt.Errorf("the only known value of %s is its current one, which stays readable. If that is the secret, "+
			"overwrite or delete the key, and erase again", output.Printable(c.Arg()))
	}
	isFolder, err := namesFolder(ctx, c)
	if isFolder {
		return fmt.Errorf("nothing was erased: %w", errFolder(ctx, c))
	}
	if err != nil && found != erasure.FoundNothing { // with FoundNothing, the name is wrong anyway
		return fmt.Errorf("can't tell whether %q is the name of a key, so run the command again: %w", c.Arg(), err)
	}
	if found == erasure.FoundName {
		return nil
	}
	advice := wrongNameAdvice(ctx, c)
	return fmt.Errorf("nothing was erased: no key is known at %q, now, in the history or in a node's files%s", c.Arg(),
		cmp.Or(advice, ". Check the spelling and the case: if the name is right, no node has a value of it any more"+logAdvice(ctx, c)))
}

// logHasValues reports whether history has a value under the exact name that isn't empty. It may be an erased one.
func logHasValues(ctx context.Context, c cli.Call) (hasValues bool, _ error) {
	resp, err := openLog(ctx, c, record.Version{}, url.Values{})
	if err != nil {
		return false, err
	}
	err = client.EachLine(resp, client.Decoding(func(e keyspace.Event) error {
		isOwn := e.Key == c.Arg() // the log of a folder begins with the key of that name
		hasValues = isOwn && e.Size > 0
		if hasValues || !isOwn {
			return io.EOF
		}
		return nil
	}))
	if err == io.EOF {
		return hasValues, nil
	}
	return false, err
}

// namesFolder reports whether the argument ends in a slash, or names a folder that has keys, now or in history. It goes by
// the keys that the token may read.
func namesFolder(ctx context.Context, c cli.Call) (bool, error) {
	folder := cli.AsFolder(c.Arg())
	if folder == c.Arg() {
		return true, nil
	}
	defer c.Gateway.ForgetLeftOut()                              // these requests aren't the command's result
	if hasKeys, _ := c.Gateway.HasFolder(ctx, folder); hasKeys { // this is cheaper than the log, and works without history
		return true, nil
	}
	line, err := client.FirstLine(openLog(ctx, c.WithName(folder), record.Version{}, url.Values{}))
	if hasNoLog(err) {
		return false, nil
	}
	return line != nil, err
}

// hasNoLog reports whether a request for a log has failed for a lasting reason: history is too short, the token may not
// read all keys, they are in Consul, or their name is too long.
func hasNoLog(err error) bool {
	if _, isTooOld := errors.AsType[*keyspace.TooOldError](err); isTooOld {
		return true
	}
	f := client.FailureOf(err)
	return slices.Contains([]int{http.StatusGone, http.StatusForbidden, http.StatusNotImplemented,
		http.StatusRequestURITooLong}, f.Status)
}

// namesKey reports whether the argument has a value, now or in history. It is only for advice, so a failure counts as no.
func namesKey(ctx context.Context, c cli.Call) bool {
	if c.Arg() == "" || strings.HasSuffix(c.Arg(), "/") {
		return false
	}
	hasValues, _ := logHasValues(ctx, c)
	return hasValues || c.Gateway.CheckExists(ctx, c.Arg()) == nil
}

func errFolder(ctx context.Context, c cli.Call) error {
	if key := strings.TrimSuffix(c.Arg(), "/"); key != c.Arg() && namesKey(ctx, c.WithName(key)) {
		return fmt.Errorf("%q names a folder, and erase takes one key. For the key %s, leave out the slash", c.Arg(),
			output.Printable(key))
	}
	folder := strings.TrimLeft(cli.AsFolder(c.Arg()), "/")
	advice := "ringkv log " + output.ShellOperand(folder) + " lists the keys that have history there"
	if now, _ := readErasable(ctx, c.WithName(folder)); now.isInConsul {
		advice = "ringkv ls -r " + output.ShellOperand(folder) + " lists the keys that Consul has there"
	}
	return fmt.Errorf("%q names a folder, and erase takes one key. %s: erase each one that has held the secret", c.Arg(), advice)
}

// wrongNameAdvice returns a sentence to append to a message if a name of which ringkv has nothing is recognizably wrong.
func wrongNameAdvice(ctx context.Context, c cli.Call) string {
	name := c.Arg()
	switch lower := strings.ToLower(name); {
	case c.LeadingSlashAdvice() != "":
		return c.LeadingSlashAdvice()
	case strings.TrimSpace(name) != name:
		return ". Leave out the white space around the name"
	case strings.ContainsAny(name, "*?["):
		return ". erase takes the exact name of one key, and no pattern" + logAdvice(ctx, c)
	case strings.Contains(name, "//"):
		return ". Leave out the second slash"
	case isOnlyInConsul(ctx, c):
		return ". Only Consul has this key, and keeps no old values of it outside its snapshots: overwrite or delete it"
	case lower != name && namesKey(ctx, c.WithName(lower)):
		return ". Names are case-sensitive, and there is a key " + output.Printable(lower)
	}
	return ""
}

// isOnlyInConsul reports whether Consul's API has a key of which ringkv has no value.
func isOnlyInConsul(ctx context.Context, c cli.Call) bool {
	if c.Gateway.CheckExists(ctx, c.Arg()) != nil {
		return false
	}
	now, err := readErasable(ctx, c)
	return err == nil && !now.current.Exists()
}

// logAdvice returns a sentence to append to a message. It names the command that lists the keys of the argument's folder.
func logAdvice(ctx context.Context, c cli.Call) string {
	name := c.Arg()
	if i := strings.IndexAny(name, "*?["); i >= 0 {
		name = name[:i]
	}
	command, listed := "ringkv log", "have history"
	if now, _ := readErasable(ctx, c); now.isInConsul {
		command, listed = "ringkv ls -r", "Consul has"
	}
	if folder := name[:strings.LastIndex(name, "/")+1]; folder != "" {
		command += " " + output.ShellOperand(folder)
	}
	return ". To see which keys " + listed + ", run " + command
}
