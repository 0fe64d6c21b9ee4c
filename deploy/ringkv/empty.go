package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"path"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

// This file explains empty results. An empty result is a success if the key or prefix exists, and
// an error if it doesn't, since the name may have a typo.

// explainEmptyHistory returns the result of a history command that has printed so many rows and
// ended with err. since is zero if the command covered the whole history.
func (c call) explainEmptyHistory(ctx context.Context, since record.Version, printed int,
	err error) error {
	if printed > 0 || err != nil {
		return err
	}
	if c.arg() != "" {
		// The log has a line for each key that exists, or has existed within the retention.
		line, err := client.FirstLine(c.log(ctx, record.Version{}, url.Values{}))
		known := line != nil
		if f, ok := errors.AsType[*client.Failure](err); ok && f.Answer.Error == "forbidden" {
			known, err = true, nil // there are keys that this token can't read
		}
		if err != nil {
			return fmt.Errorf("find out whether %s exists: %w", printable(c.arg()), err)
		} else if !known && c.gateway.LeftOut() != "" {
			return allInConsul(c.gateway.LeftOut())
		} else if from, isPartial := c.gateway.LogStart(); !known && isPartial {
			return noError{fmt.Errorf("no key is known at %s, now or since %s%s%s. %s", printable(c.arg()),
				timeWithZone(record.At(from)), c.leadingSlashAdvice(), c.folderAdvice(), partialAdvice), true}
		} else if !known && !since.IsZero() && !c.timeIsDefault && from.After(since.Moment()) {
			return fmt.Errorf("no key is known at %s, now or in the history%s. What happened between %s and then is "+
				"unknown%s%s", printable(c.arg()), sinceWhen(from), timeWithZone(since), c.leadingSlashAdvice(),
				c.folderAdvice())
		} else if !known {
			return c.noSuchKey(fmt.Errorf("no key is known at %s, now or in the history%s%s%s", printable(c.arg()),
				sinceWhen(from), c.leadingSlashAdvice(), c.folderAdvice()))
		}
	}
	switch from, isPartial := c.gateway.LogStart(); {
	case !since.IsZero() && !isPartial && from.After(since.Moment()):
		inform("%s", c.unchanged(record.At(from)))
	case !since.IsZero():
		inform("%s", c.unchanged(since))
	case isPartial:
		inform("no changes are known there since %s", timeWithZone(record.At(from)))
	default:
		inform("no changes are known there")
	}
	return nil
}

// sinceWhen continues "the history" with its start, if that is known.
func sinceWhen(start time.Time) string {
	if start.IsZero() {
		return ""
	}
	return ", which begins at " + timeWithZone(record.At(start))
}

// firstExported returns the line of the first key that begins with the argument, nil if there is none.
func (c call) firstExported(ctx context.Context) ([]byte, error) {
	return client.FirstLine(c.gateway.Fetch(ctx, client.Request{Path: "/export", Query: url.Values{"prefix": {c.arg()}}}))
}

// isMissing reports whether the argument is certain to be neither a key nor a folder with keys.
func (c call) isMissing(ctx context.Context) bool {
	line, err := c.firstExported(ctx)
	if line == nil {
		return err == nil
	}
	first, err := keyfile.ParseLine(line)
	return err == nil && first.Key != c.arg() && !strings.HasSuffix(c.arg(), "/")
}

// explainEmptyList returns the result of a command that has found so many keys and ended with err.
// To find none is a success only without a prefix.
func (c call) explainEmptyList(found int, err error) error {
	switch {
	case found > 0 || err != nil:
		return err
	case c.arg() == "":
		inform("there are no keys")
		return nil
	case c.gateway != nil && c.gateway.LeftOut() != "":
		return allInConsul(c.gateway.LeftOut())
	}
	return c.noSuchKey(fmt.Errorf("there is no key that begins with %q%s", c.arg(),
		cmp.Or(c.leadingSlashAdvice(), c.listAdvice())))
}

// listAdvice returns a sentence to append to a message if the argument may have a typo. It names the command that
// lists the argument's parent folder. It is empty if the command reads data directories, which ls can't list.
func (c call) listAdvice() string {
	if c.gateway == nil {
		return ""
	}
	parent, _ := path.Split(strings.TrimSuffix(c.arg(), "/"))
	if parent == "" {
		return ". To see which names exist, run ringkv ls"
	}
	return ". To see which names exist, run ringkv ls " + shellOperand(parent)
}

var errAllInConsul = errors.New("this command doesn't see the keys that are in Consul")

func hintLeftOut(names string) {
	hint("this leaves out the keys that are in Consul: %s. Use consul kv for them", names)
}

func allInConsul(names string) error {
	return fmt.Errorf("%w: %s. ringkv itself has none here. If the name is right, use consul kv", errAllInConsul, names)
}

// unchanged returns the message that nothing has changed since the requested time.
func (c call) unchanged(since record.Version) string {
	if c.arg() == "" {
		return "no changes since " + timeWithZone(since)
	}
	return "no changes to " + printable(c.arg()) + " since " + timeWithZone(since) + c.folderAdvice()
}

// folderAdvice returns a sentence to append to a message if the argument lacks the slash that a
// folder's name ends in.
func (c call) folderAdvice() string {
	if c.arg() == "" || strings.HasSuffix(c.arg(), "/") {
		return ""
	}
	return ". If it is a folder, add a slash: " + printable(strings.TrimLeft(c.arg(), "/")+"/")
}

// leadingSlashAdvice returns a sentence to append to a message if the argument begins with a slash.
// `consul kv` strips that slash, but /kv/ can store such keys.
func (c call) leadingSlashAdvice() string {
	if !strings.HasPrefix(c.arg(), "/") {
		return ""
	}
	return ". Leave out the leading slash: unlike consul kv, ringkv takes it as part of the name"
}
