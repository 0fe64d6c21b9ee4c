package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"time"

	"ringkv/deploy/internal/output"
	"ringkv/gateway/record"
)

var diffCommand = command{
	name: "diff", args: "[KEY]",
	about: "compares KEY, or all keys in a folder, with a point in time",
	more: `
  ringkv diff -since 1h app/
  ringkv diff -since 14:05

A folder ends in a slash. Without KEY, all keys are compared. -since defaults to one
hour ago, or to the start of the retained history if that is later. Each line has the
time of the last change, the key, and the old and the current value. Long values are
shown from where they begin to differ.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		since := timeFlag(flags, "since", "compare with the state at")
		return func(ctx context.Context, c call) error {
			if !since.IsZero() {
				hint("comparing with %s", timeWithZone(*since))
				return diff(ctx, c, *since)
			}
			err := diff(ctx, c, record.At(time.Now().Add(-time.Hour)))
			if old, ok := errors.AsType[*tooOldError](err); ok {
				hint("the history of these keys begins at %s: comparing with that time",
					shortTime(old.known))
				err = diff(ctx, c, record.At(old.known))
			}
			return err
		}
	},
}

func diff(ctx context.Context, c call, since record.Version) error {
	const head = "CHANGED\tKEY\tWAS\tIS\n"
	printed, err := output.PrintRows(ctx, c.out, head, requestConcurrency, func(add func(change) error) error {
		return c.changes(ctx, since, asSnapshot, add)
	}, func(ctx context.Context, ch change) (string, error) {
		was, is, same, err := compare(ctx, c.gateway, ch.Was, ch.Is)
		if err != nil || same {
			return "", err
		}
		return fmt.Sprintf("%s\t%s\t%s\t%s\n", exactTime(ch.Is.Version), printable(ch.Is.Key), was, is), nil
	})
	return c.explainEmptyHistory(ctx, since, printed, err)
}
