package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"time"

	"ringkv/gateway/record"
)

var diffCommand = command{
	name: "diff", args: "[KEY]",
	about: "shows what KEY was and is, or all keys in a folder",
	more: `
  ringkv diff -since 1h app/
  ringkv diff -since 14:05

A folder ends in a slash. Without KEY, you see all keys. Without -since, you see
the last hour, or as much of it as is known. Of long values, you see where they
begin to differ.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		since := momentFlag(flags, "since", "compare with what was there at")
		return func(ctx context.Context, c call) error {
			if !since.IsZero() {
				hint("comparing with %s", understood(*since))
				return diff(ctx, c, *since)
			}
			err := diff(ctx, c, record.At(time.Now().Add(-time.Hour)))
			if old, ok := errors.AsType[*tooOld](err); ok {
				hint("the past of these keys is known since %s: this begins there",
					clock(old.known))
				err = diff(ctx, c, record.At(old.known))
			}
			return err
		}
	},
}

func diff(ctx context.Context, c call, since record.Version) error {
	const head = "CHANGED\tKEY\tWAS\tIS\n"
	printed, err := rows(ctx, c.out, head, atOnce, func(add func(change) error) error {
		return c.changes(ctx, since, add)
	}, func(ctx context.Context, ch change) (string, error) {
		was, is, same, err := c.gateway.compare(ctx, ch.Was, ch.Is)
		if err != nil || same {
			return "", err
		}
		return fmt.Sprintf("%s\t%s\t%s\t%s\n", stamp(ch.Is.Version), shown(ch.Is.Key), was, is), nil
	})
	return c.orUnchanged(ctx, since, printed, err)
}
