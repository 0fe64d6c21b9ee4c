package main

import (
	"bufio"
	"cmp"
	"context"
	"flag"
	"fmt"
	"iter"
	"net/url"
	"sync/atomic"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/linediff"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/record"
)

var logCommand = command{
	name: "log", args: "[KEY]", about: "shows the history of KEY, or of all keys in a folder",
	json: "print each change as a JSON object on one line. With -since, each key begins with its state at that time",
	more: `
  ringkv log app/db/host
  ringkv log -p app/db.yml
  ringkv log -since 1h app/ | sort

A folder ends in a slash. Without KEY, all keys are shown. Each line has the time, the kind
of change, the size, the key, who made the change, and the beginning of the value. The
author is shown as the description of the client's token, if any, and the client's address,
or as - if unknown. Lines are grouped by key, oldest first: pipe them through sort for
chronological order. The kind of change is lock if a session acquired the key, and unlock if
the key was freed. A value that the nodes have dropped from history shows as (dropped),
and as (withheld) if the token has only key:read on its key.
If a slow or failed node makes the log begin later, standard error says where it begins.

To roll back the change of one line, run ringkv undo -change TIME KEY.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		since := timeFlag(flags, "since", "show only changes after")
		return func(ctx context.Context, c call) error {
			if !since.IsZero() {
				inform("changes since %s", timeWithZone(*since))
			}
			if c.json {
				return logJSON(ctx, c, *since)
			} else if c.patch {
				return logPatches(ctx, c, *since)
			}
			return logText(ctx, c, *since)
		}
	},
	hasDiffs: true, noMeans: "neither the cluster nor its history has KEY",
}

func logJSON(ctx context.Context, c call, since record.Version) error {
	progress := output.Begin(ctx, output.Phase{Name: "reading the history", Unit: "line", Out: c.out})
	defer progress.Finish()
	resp, err := c.log(ctx, since, url.Values{orFounding: {""}})
	if err != nil {
		return err
	}
	c.hintPartialLog()
	out, printed := bufio.NewWriter(c.out), 0
	err = client.EachLine(resp, func(line []byte) error {
		printed++
		progress.Add(1)
		_, err := out.Write(output.EscapeJSON(line, c.out))
		return err
	})
	return c.explainEmptyHistory(ctx, since, printed, cmp.Or(err, out.Flush()))
}

// eachWrite calls add with each event after since, and the key's event before it.
func (c call) eachWrite(ctx context.Context, since record.Version, add func(change) error) error {
	var last event
	return c.events(ctx, since, asItComes, url.Values{}, func(e event) error {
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
}

const logHeader = "TIME\tCHANGE\tSIZE\tKEY\tBY"

// logRow returns the cells under logHeader.
func logRow(e event) string {
	return fmt.Sprintf("%s\t%s\t%d\t%s\t%s", exactTime(e.Version), e.Change, e.Size, printable(e.Key), e.By)
}

// logPatches is log -p.
func logPatches(ctx context.Context, c call, since record.Version) error {
	isTerminal, concurrency, streamed := output.IsTerminal(c.out), requestConcurrency, 0
	if !isTerminal { // a whole diff may be large, so it is printed at once, and is no row
		concurrency = 1
	}
	var dropped droppedKeys
	defer dropped.remark()
	rows, err := output.PrintRows(ctx, c.out, logHeader+"\n", concurrency, func(add func(change) error) error {
		return c.eachWrite(ctx, since, add)
	}, func(ctx context.Context, ch change) (string, error) {
		before, after, err := readChange(ctx, c, ch)
		diff := func(format func(a, b string) iter.Seq[linediff.Line]) iter.Seq[linediff.Line] {
			return diffRecords(before, after, format)
		}
		if ch.isWithheld() {
			diff, err = withheldDiff, nil
		} else if dropped.note(ch.Is.Key, err) {
			diff, err = droppedDiff, nil
		}
		if err != nil {
			return "", err
		} else if isTerminal {
			return logRow(ch.Is) + "\n" + c.formatDiff(diff(linediff.Abridged)), nil
		}
		streamed++
		out := bufio.NewWriter(c.out)
		_, _ = out.WriteString(logRow(ch.Is) + "\n") // Flush reports a failure
		for line := range diff(linediff.Unified) {
			_, _ = out.WriteString(output.Screen{}.DiffLine(line))
		}
		return "", out.Flush()
	})
	return c.explainEmptyHistory(ctx, since, rows+streamed, err)
}

func logText(ctx context.Context, c call, since record.Version) error {
	const head = logHeader + "\tVALUE\n"
	var partial atomic.Bool
	var dropped droppedKeys
	defer dropped.remark()
	printed, err := output.PrintRows(ctx, c.out, head, requestConcurrency, func(add func(change) error) error {
		return c.eachWrite(ctx, since, add)
	}, func(ctx context.Context, ch change) (string, error) {
		e := ch.Is
		v, err := dropped.previewOrDropped(ctx, c.gateway, e)
		if err != nil {
			return "", err
		}
		if v.part && ch.Was.put() {
			partial.Store(true)
		}
		if e.put() && ch.Was.put() && e.Size == ch.Was.Size { // the lines may look the same
			was, err := dropped.previewOrDropped(ctx, c.gateway, ch.Was)
			if err != nil {
				return "", err
			}
			if v.text == was.text {
				v.text += v.metadataDiff(was)
			}
		}
		return logRow(e) + "\t" + v.text + "\n", nil
	})
	if partial.Load() && output.IsTerminal(c.out) {
		inform("to see what has changed in long values, add -p")
	}
	return c.explainEmptyHistory(ctx, since, printed, err)
}
