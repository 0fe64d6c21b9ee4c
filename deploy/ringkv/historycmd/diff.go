package historycmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

var Diff = cli.Command{
	Name: "diff", Args: "[KEY] [KEY]",
	About: "compares a key or a folder with a point in time, or with another one",
	JSON: "print each changed key as a JSON object on one line. The fields \"was\" and \"is\" are lines of ringkv " +
		"export, or null. With two KEYs, they are the first and the second side",
	More: `
  ringkv diff -since 1h app/
  ringkv diff -since 14:05
  ringkv diff config/staging/ config/production/

A folder ends in a slash. Without KEY, all keys are compared. -since defaults to one hour
ago, or to the start of the retained history if that is later. Each line has the time of the
last change, the key, and the old and the current value. Long values are shown from where
they begin to differ. A terminal shows the changed lines of a text value instead. An old
value that the nodes have dropped from history shows as (dropped). -json leaves out such a
key, and ends with an error that names it.

With two keys or two folders, diff compares their present values, types, flags and expiry times.
It lists the keys that only one side has, and the changed lines of the others, also in a pipe.
Equal keys are left out. The exit status is 1 if there is a difference. The token must be able
to read both sides completely. They aren't read as a snapshot.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		since := cli.TimeFlag(flags, "since", "compare with the state at")
		return func(ctx context.Context, c cli.Call) error {
			if len(c.Args) == 2 && !since.IsZero() {
				return &settings.UsageError{Problem: "two keys or folders are compared as they are now: leave out " +
					"-since, or the second KEY"}
			} else if len(c.Args) == 2 {
				return diffSides(ctx, c)
			}
			if !since.IsZero() {
				c.Inform("comparing with %s", cli.TimeWithZone(*since))
				return diff(ctx, c, *since)
			}
			c.TimeIsDefault = true
			err := diff(ctx, c, record.At(time.Now().Add(-time.Hour)))
			if old, ok := errors.AsType[*keyspace.TooOldError](err); ok {
				if old.IsPartial {
					c.Hint("comparing with %s, since earlier history can't be read at present. %s",
						output.ShortTime(old.Known), keyspace.PartialAdvice)
				} else {
					c.Hint("the history of these keys begins at %s: comparing with that time", output.ShortTime(old.Known))
				}
				err = diff(ctx, c, record.At(old.Known))
			}
			return err
		}
	},
	HasDiffs: true, NoMeans: "two keys or folders differ, or with one KEY if neither the cluster nor its history has it",
}

func diff(ctx context.Context, c cli.Call, since record.Version) error {
	head, concurrency, objects := "CHANGED\tKEY\tWAS\tIS\n", keyspace.RowConcurrency(c), 0
	if c.JSON { // whole values may be large, so each is printed at once, and is no row
		head, concurrency = "", 1
	}
	var dropped keyspace.DroppedKeys
	var diffs keyspace.PlanDiffs
	showsDiffs := c.Patch || output.IsTerminal(c.Out)
	rows, err := output.PrintRows(ctx, c.Out, head, concurrency, func(add func(keyspace.Change) error) error {
		return eachChange(ctx, c, since, asSnapshot, add)
	}, func(ctx context.Context, ch keyspace.Change) (string, error) {
		if ch.IsWithheld() && !c.JSON {
			return diffRow(ctx, &dropped, c.Gateway, ch)
		}
		was, is, same, err := keyspace.Compare(ctx, c.Gateway, ch.Was, ch.Is)
		if dropped.Note(ch.Is.Key, err) {
			if c.JSON { // null would say that the key had no value
				return "", nil
			}
			return diffRow(ctx, &dropped, c.Gateway, ch)
		}
		if err != nil || same {
			return "", err
		} else if c.JSON {
			objects++
			return "", printChange(ctx, c, ch)
		}
		lines, err := diffs.Of(ctx, c, showsDiffs, keyspace.Comparison{Change: ch, Old: was, New: is})
		if err != nil {
			return "", err
		}
		return fmt.Sprintf("%s\t%s\t%s\t%s\n%s", exactTime(ch.Is.Version), output.Printable(ch.Is.Key), was, is, lines), nil
	})
	if why := dropped.Err(); why != nil && err == nil && c.JSON {
		return fmt.Errorf("only the other keys are listed: %w", why)
	}
	diffs.Remark(c.Console)
	dropped.Remark(c.Console)
	return explainEmptyHistory(ctx, c, since, rows+objects, err)
}

func printChange(ctx context.Context, c cli.Call, ch keyspace.Change) error {
	was, is, err := keyspace.ReadChange(ctx, c, ch)
	if err != nil {
		return err
	}
	return c.PrintJSON(diffObject{Key: ch.Is.Key, Time: exactTime(ch.Is.Version), Was: exportLine(was), Is: exportLine(is)})
}

// A diffObject is a line of diff -json.
type diffObject struct {
	Key  string          `json:"key"`
	Time string          `json:"time,omitempty"`
	Was  json.RawMessage `json:"was"`
	Is   json.RawMessage `json:"is"`
}

// exportLine returns a record as ringkv export prints it, and nil for the zero record.
func exportLine(rec record.Record) json.RawMessage {
	if rec.Key == "" {
		return nil
	}
	return keyfile.AppendLine(nil, rec)
}
