package historycmd

import (
	"context"
	"fmt"
	"net/url"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/record"
)

// explainEmptyHistory returns the result of a history command that has printed so many rows and
// ended with err. since is zero if the command covered the whole history.
func explainEmptyHistory(ctx context.Context, c cli.Call, since record.Version, printed int,
	err error) error {
	if printed > 0 || err != nil {
		return err
	}
	if c.Arg() != "" {
		// The log has a line for each key that exists, or has existed within the retention.
		line, err := client.FirstLine(openLog(ctx, c, record.Version{}, url.Values{}))
		switch from, isPartial := c.Gateway.LogStart(); {
		case line != nil:
		case client.FailureOf(err).Name == "forbidden": // there are keys that this token can't read
		case err != nil:
			return fmt.Errorf("find out whether %s exists: %w", output.Printable(c.Arg()), err)
		case c.Gateway.LeftOut() != "":
			return cli.AllInConsul(c.Gateway.LeftOut())
		case isPartial:
			return cli.DoubtfulNo(fmt.Errorf("no key is known at %s, now or since %s%s%s. %s", output.Printable(c.Arg()),
				cli.TimeWithZone(record.At(from)), c.LeadingSlashAdvice(), c.FolderAdvice(), keyspace.PartialAdvice))
		case !since.IsZero() && !c.TimeIsDefault && from.After(since.Moment()):
			return fmt.Errorf("no key is known at %s, now or in the history%s. What happened between %s and then is "+
				"unknown%s%s", output.Printable(c.Arg()), sinceWhen(from), cli.TimeWithZone(since), c.LeadingSlashAdvice(),
				c.FolderAdvice())
		default:
			return c.NoSuchKey(fmt.Errorf("no key is known at %s, now or in the history%s%s%s", output.Printable(c.Arg()),
				sinceWhen(from), c.LeadingSlashAdvice(), c.FolderAdvice()))
		}
	}
	switch from, isPartial := c.Gateway.LogStart(); {
	case !since.IsZero() && !isPartial && from.After(since.Moment()):
		c.Inform("%s", unchanged(c, record.At(from)))
	case !since.IsZero():
		c.Inform("%s", unchanged(c, since))
	case isPartial:
		c.Inform("no changes are known there since %s", cli.TimeWithZone(record.At(from)))
	default:
		c.Inform("no changes are known there")
	}
	return nil
}

// sinceWhen continues "the history" with its start, if that is known.
func sinceWhen(start time.Time) string {
	if start.IsZero() {
		return ""
	}
	return ", which begins at " + cli.TimeWithZone(record.At(start))
}

// unchanged returns the message that nothing has changed since the requested time.
func unchanged(c cli.Call, since record.Version) string {
	if c.Arg() == "" {
		return "no changes since " + cli.TimeWithZone(since)
	}
	return "no changes to " + output.Printable(c.Arg()) + " since " + cli.TimeWithZone(since) + c.FolderAdvice()
}
