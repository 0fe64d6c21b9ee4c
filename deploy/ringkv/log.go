package main

import (
	"bufio"
	"cmp"
	"context"
	"flag"
	"fmt"
	"net/url"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/record"
)

var logCommand = command{
	name: "log", args: "[KEY]", about: "shows the history of KEY, or of all keys in a folder",
	json: "print each change as a JSON object on one line. With -since, each key begins with its state at that time",
	more: `
  ringkv log app/db/host
  ringkv log -since 1h app/ | sort

A folder ends in a slash. Without KEY, all keys are shown. Each line has the time, the kind
of change, the size, the key, who made the change, and the beginning of the value. The
author is shown as the description of the client's token, if any, and the client's address,
or as - if unknown. Lines are grouped by key, oldest first: pipe them through sort for
chronological order. The kind of change is lock if a session acquired the key, and unlock if
the key was freed.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		since := timeFlag(flags, "since", "show only changes after")
		return func(ctx context.Context, c call) error {
			if !since.IsZero() {
				inform("changes since %s", timeWithZone(*since))
			}
			if c.json {
				return logJSON(ctx, c, *since)
			}
			return logText(ctx, c, *since)
		}
	},
}

func logJSON(ctx context.Context, c call, since record.Version) error {
	resp, err := c.log(ctx, since, url.Values{})
	if err != nil {
		return err
	}
	out, printed := bufio.NewWriter(c.out), 0
	err = client.EachLine(resp, func(line []byte) error {
		printed++
		_, err := out.Write(output.EscapeJSON(line, c.out))
		return err
	})
	return c.explainEmptyHistory(ctx, since, printed, cmp.Or(err, out.Flush()))
}

func logText(ctx context.Context, c call, since record.Version) error {
	const head = "TIME\tCHANGE\tSIZE\tKEY\tBY\tVALUE\n"
	printed, err := output.PrintRows(ctx, c.out, head, requestConcurrency, func(add func(change) error) error {
		var last event
		return c.events(ctx, since, asItComes, func(e event) error {
			ch := change{Is: e}
			if last.Key == e.Key {
				ch.Was = last
			}
			last = e
			if !e.Version.After(since) {
				return nil
			}
			return add(ch)
		})
	}, func(ctx context.Context, ch change) (string, error) {
		e := ch.Is
		_, v, _, err := compare(ctx, c.gateway, event{}, e)
		if err != nil {
			return "", err
		}
		if e.put() && ch.Was.put() && e.Size == ch.Was.Size { // the lines may look the same
			_, was, _, err := compare(ctx, c.gateway, event{}, ch.Was)
			if err != nil {
				return "", err
			}
			if v.text == was.text {
				v.text += v.metadataDiff(was)
			}
		}
		return fmt.Sprintf("%s\t%s\t%d\t%s\t%s\t%s\n",
			exactTime(e.Version), e.Change, e.Size, printable(e.Key), e.By, v.text), nil
	})
	return c.explainEmptyHistory(ctx, since, printed, err)
}

// An author is the client that made a change.
type author struct{ Client, Accessor, Description string }

// String returns the column BY, which is short and safe to print.
func (a author) String() string {
	const most = 40 // characters of a part; an accessor and an IPv6 address fit
	part := func(text string) string {
		if runes := []rune(text); len(runes) > most {
			text = string(runes[:most-1]) + "…"
		}
		return printable(text)
	}
	switch token := cmp.Or(a.Description, a.Accessor); {
	case a.Client == "":
		return "-"
	case token != "":
		return part(token) + ", " + part(a.Client)
	}
	return part(a.Client)
}
