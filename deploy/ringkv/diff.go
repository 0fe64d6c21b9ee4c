package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"time"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

var diffCommand = command{
	name: "diff", args: "[KEY] [KEY]",
	about: "compares a key or a folder with a point in time, or with another one",
	json: "print each changed key as a JSON object on one line. The fields \"was\" and \"is\" are lines of ringkv " +
		"export, or null. With two KEYs, they are the first and the second side",
	more: `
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
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		since := timeFlag(flags, "since", "compare with the state at")
		return func(ctx context.Context, c call) error {
			if len(c.args) == 2 && !since.IsZero() {
				return &settings.UsageError{Problem: "two keys or folders are compared as they are now: leave out " +
					"-since, or the second KEY"}
			} else if len(c.args) == 2 {
				return diffSides(ctx, c)
			}
			if !since.IsZero() {
				inform("comparing with %s", timeWithZone(*since))
				return diff(ctx, c, *since)
			}
			c.timeIsDefault = true
			err := diff(ctx, c, record.At(time.Now().Add(-time.Hour)))
			if old, ok := errors.AsType[*tooOldError](err); ok {
				if old.isPartial {
					hint("comparing with %s, since earlier history can't be read at present. %s", shortTime(old.known), partialAdvice)
				} else {
					hint("the history of these keys begins at %s: comparing with that time", shortTime(old.known))
				}
				err = diff(ctx, c, record.At(old.known))
			}
			return err
		}
	},
	hasDiffs: true, noMeans: "two keys or folders differ, or with one KEY if neither the cluster nor its history has it",
}

func diff(ctx context.Context, c call, since record.Version) error {
	head, concurrency, objects := "CHANGED\tKEY\tWAS\tIS\n", c.rowConcurrency(), 0
	if c.json { // whole values may be large, so each is printed at once, and is no row
		head, concurrency = "", 1
	}
	var dropped droppedKeys
	var diffs planDiffs
	showsDiffs := c.patch || output.IsTerminal(c.out)
	rows, err := output.PrintRows(ctx, c.out, head, concurrency, func(add func(change) error) error {
		return c.changes(ctx, since, asSnapshot, add)
	}, func(ctx context.Context, ch change) (string, error) {
		if ch.isWithheld() && !c.json {
			return dropped.diffRow(ctx, c.gateway, ch)
		}
		was, is, same, err := compare(ctx, c.gateway, ch.Was, ch.Is)
		if dropped.note(ch.Is.Key, err) {
			if c.json { // null would say that the key had no value
				return "", nil
			}
			return dropped.diffRow(ctx, c.gateway, ch)
		}
		if err != nil || same {
			return "", err
		} else if c.json {
			objects++
			return "", printChange(ctx, c, ch)
		}
		lines, err := diffs.of(ctx, c, showsDiffs, comparison{ch, was, is})
		if err != nil {
			return "", err
		}
		return fmt.Sprintf("%s\t%s\t%s\t%s\n%s", exactTime(ch.Is.Version), printable(ch.Is.Key), was, is, lines), nil
	})
	if why := dropped.err(); why != nil && err == nil && c.json {
		return fmt.Errorf("only the other keys are listed: %w", why)
	}
	diffs.remark()
	dropped.remark()
	return c.explainEmptyHistory(ctx, since, rows+objects, err)
}

// readChange returns the whole records before and after a change.
func readChange(ctx context.Context, c call, ch change) (was, is record.Record, err error) {
	if was, err = readEvent(ctx, c.gateway, ch.Was); err == nil {
		is, err = readEvent(ctx, c.gateway, ch.Is)
	}
	if err != nil {
		return record.Record{}, record.Record{}, fmt.Errorf("%s: %w", printable(ch.Is.Key), err)
	}
	return was, is, nil
}

func printChange(ctx context.Context, c call, ch change) error {
	was, is, err := readChange(ctx, c, ch)
	if err != nil {
		return err
	}
	return c.printJSON(diffObject{Key: ch.Is.Key, Time: exactTime(ch.Is.Version), Was: exportLine(was), Is: exportLine(is)})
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
