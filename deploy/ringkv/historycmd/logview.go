package historycmd

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/linediff"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

// This file filters, sorts and prints the changes of ringkv log, wherever they come from. Its memory doesn't depend on
// their number.

// A logSource has the changes of the command's key or folder. Those of a key come together, the oldest first. The first
// may be from before since, and then says what the key was at that time. since is zero for all changes.
type logSource interface {
	// eachLine calls do with each change as a line of /log/ without a value, which ends in a newline.
	eachLine(ctx context.Context, since record.Version, do func(line []byte) error) error
	// eachEvent calls do with each change. A value that its event doesn't have is read from the call's gateway.
	eachEvent(ctx context.Context, since record.Version, do func(keyspace.Event) error) error
	// explainEmpty returns the command's result if there was no change after since.
	explainEmpty(ctx context.Context, since record.Version) error
}

// A logView is the part of a log that the flags ask for, and its order.
type logView struct {
	since, until *record.Version // zero without the flag
	by           *authorFilter
	byTime       bool

	seen, selected int // the changes of the source, and those that have passed the filters
	hasReasons     bool
	unavailable    output.SomeKeys // counts the changes whose authors the gateway couldn't read
}

// newLogView defines the flags of a logView.
func newLogView(flags *cli.Flags) *logView {
	v := &logView{since: cli.TimeFlag(flags, "since", "show only changes after"),
		until: cli.TimeFlag(flags, "until", "show only changes up to"), by: byFlag(flags, "show only the changes of")}
	flags.Func("sort", "the `order` of the lines: key, which is the default, or time", func(text string) error {
		if text != "key" && text != "time" {
			return errors.New("want key or time")
		}
		v.byTime = text == "time"
		return nil
	})
	return v
}

// print prints the changes of a source.
func (v *logView) print(ctx context.Context, c cli.Call, source logSource) (err error) {
	if !v.until.IsZero() && !v.until.After(*v.since) {
		return &settings.UsageError{Problem: "-until must be later than -since, as in -since 2h -until 1h"}
	}
	if !v.since.IsZero() {
		c.Inform("changes since %s", cli.TimeWithZone(*v.since))
	}
	if !v.until.IsZero() {
		c.Inform("changes up to %s", cli.TimeWithZone(*v.until))
	}
	if c.JSON {
		err = v.printJSON(ctx, c, source)
	} else {
		err = v.printRows(ctx, c, source)
	}
	if err != nil {
		return err
	} else if v.seen == 0 {
		return source.explainEmpty(ctx, *v.since)
	} else if v.selected == 0 {
		c.Inform("-until or -by leaves out all changes there")
	}
	v.by.remark(c.Console)
	if v.unavailable.N > 0 {
		return errAuthorsUnavailable(v.unavailable)
	}
	return nil
}

// errAuthorsUnavailable is the error for changes that have authors which the gateway couldn't read.
func errAuthorsUnavailable(changes output.SomeKeys) error {
	return fmt.Errorf("the nodes didn't answer who made %s, such as one of %s: see ringkv status, and try again",
		output.Count(changes.N, "change"), output.Printable(changes.First))
}

// selects applies the filters to an event.
func (v *logView) selects(e keyspace.Event) bool {
	v.seen++
	if !v.until.IsZero() && e.Version.After(*v.until) {
		return false
	}
	if v.by.isSet() && !e.Version.After(*v.since) { // it is a key's state at that time, and no change
		return false
	}
	if e.ByUnavailable {
		v.unavailable.Add(1, e.Key)
	}
	if !v.by.selects(e) {
		return false
	}
	v.selected++
	v.hasReasons = v.hasReasons || e.Reason != ""
	return true
}

func (v *logView) printJSON(ctx context.Context, c cli.Call, source logSource) error {
	progress := output.Begin(ctx, output.Phase{Name: "reading the history", Unit: "line", Out: c.Out})
	defer progress.Finish()
	out := bufio.NewWriter(c.Out)
	printLine := func(line []byte) error {
		_, err := out.Write(output.EscapeJSON(line, c.Out))
		return err
	}
	var sorter output.Sorter
	defer sorter.Close()
	err := source.eachLine(ctx, *v.since, func(line []byte) error {
		progress.Add(1)
		var e keyspace.Event
		if err := client.Decode(line, &e); err != nil || !v.selects(e) {
			return err
		} else if v.byTime {
			return sorter.Add(e.Version, line)
		}
		return printLine(line)
	})
	if err == nil {
		err = sorter.Each(printLine)
	}
	return cmp.Or(err, out.Flush())
}

// eachChange calls add with each selected event after since, and the key's event before it, in the order of the view.
func (v *logView) eachChange(ctx context.Context, source logSource, add func(keyspace.Change) error) error {
	var sorter output.Sorter
	defer sorter.Close()
	var last keyspace.Event
	err := source.eachEvent(ctx, *v.since, func(e keyspace.Event) error {
		ch := keyspace.Change{Is: e}
		if last.Key == e.Key {
			ch.Was = last
		}
		last = e
		if !e.Version.After(*v.since) || !v.selects(e) {
			return nil
		} else if !v.byTime {
			return add(ch)
		}
		encoded, err := json.Marshal(ch)
		if err != nil {
			return err
		}
		return sorter.Add(e.Version, encoded)
	})
	if err != nil {
		return err
	}
	return sorter.Each(func(encoded []byte) error {
		var ch keyspace.Change
		if err := json.Unmarshal(encoded, &ch); err != nil {
			return err
		}
		return add(ch)
	})
}

func (v *logView) printRows(ctx context.Context, c cli.Call, source logSource) error {
	var changes output.Spool[keyspace.Change]
	defer changes.Close()
	if err := v.eachChange(ctx, source, changes.Add); err != nil {
		return err
	}
	table := &logTable{Call: c, hasReasons: v.hasReasons}
	defer table.remark()
	header, row, concurrency := logHeader+"\tVALUE", table.rowWithValue, keyspace.RequestConcurrency
	if c.Patch {
		header, row, concurrency = logHeader, table.rowWithDiff, keyspace.RowConcurrency(c)
	}
	if v.hasReasons {
		header += "\tREASON"
	}
	_, err := changes.Print(ctx, c.Out, header+"\n", concurrency, row)
	return err
}

const logHeader = "TIME\tCHANGE\tSIZE\tKEY\tBY"

// logRow returns the cells under logHeader.
func logRow(e keyspace.Event) string {
	return fmt.Sprintf("%s\t%s\t%d\t%s\t%s", exactTime(e.Version), e.Change, e.Size, output.Printable(e.Key), e.By)
}

// A logTable makes the rows of a log. It is safe for concurrent use.
type logTable struct {
	cli.Call
	hasReasons bool // the table has a last column REASON
	dropped    keyspace.DroppedKeys
	hasCut     atomic.Bool // a preview may not show what has changed
}

// endOfRow returns the cell REASON, if the table has that, and the newline.
func (t *logTable) endOfRow(e keyspace.Event) string {
	if !t.hasReasons {
		return "\n"
	}
	return "\t" + output.Printable(cmp.Or(e.Reason, "-")) + "\n"
}

func (t *logTable) rowWithValue(ctx context.Context, ch keyspace.Change) (string, error) {
	e := ch.Is
	v, err := previewOrDropped(ctx, &t.dropped, t.Gateway, e)
	if err != nil {
		return "", err
	}
	if v.Part && ch.Was.IsPut() {
		t.hasCut.Store(true)
	}
	if e.IsPut() && ch.Was.IsPut() && e.Size == ch.Was.Size { // the lines may look the same
		was, err := previewOrDropped(ctx, &t.dropped, t.Gateway, ch.Was)
		if err != nil {
			return "", err
		}
		if v.Text == was.Text {
			v.Text += v.MetadataDiff(was)
		}
	}
	return logRow(e) + "\t" + v.Text + t.endOfRow(e), nil
}

// rowWithDiff is for log -p. A whole diff may be large, so a pipe gets it at once, and not as a row.
func (t *logTable) rowWithDiff(ctx context.Context, ch keyspace.Change) (string, error) {
	format, isTerminal := linediff.Unified, output.IsTerminal(t.Out)
	if isTerminal {
		format = linediff.Abridged
	}
	before, after, err := keyspace.ReadChange(ctx, t.Call, ch)
	lines := keyspace.DiffRecords(before, after, format)
	switch {
	case ch.IsWithheld():
		lines = notShown("the token may not read old values")
	case t.dropped.Note(ch.Is.Key, err):
		lines = notShown("a value was dropped from history")
	case err != nil:
		return "", err
	}
	row := logRow(ch.Is) + t.endOfRow(ch.Is)
	if isTerminal {
		return row + keyspace.FormatDiff(t.Call, lines), nil
	}
	out := bufio.NewWriter(t.Out)
	_, _ = out.WriteString(row) // Flush reports a failure
	for line := range lines {
		_, _ = out.WriteString(output.Screen{}.DiffLine(line))
	}
	return "", out.Flush()
}

func (t *logTable) remark() {
	if t.hasCut.Load() && output.IsTerminal(t.Out) {
		t.Inform("to see what has changed in long values, add -p")
	}
	t.dropped.Remark(t.Console)
}
