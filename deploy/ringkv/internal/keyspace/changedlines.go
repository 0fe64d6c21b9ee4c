package keyspace

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/linediff"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/valuetext"
	"ringkv/hashring/protocol/record"
)

// This file shows how a value changes, below its row in a plan, in diff and in log -p.

// A Comparison is a change from one event to another, with the values that compare has returned for them.
type Comparison struct {
	Change
	Old, New *Value
}

// replacesBytes reports whether the key has a value both before and after, and those differ in more than metadata.
func (c Comparison) replacesBytes() bool { return c.Was.IsPut() && c.Is.IsPut() && !c.Old.sameBytes }

// A PlanDiffs makes the diffs of a plan's steps. It is safe for concurrent use.
type PlanDiffs struct{ hidden atomic.Bool }

// Of returns a step's Diff. shown is Plan.ShowsDiffs.
func (d *PlanDiffs) Of(ctx context.Context, c cli.Call, shown bool, ch Comparison) (string, error) {
	if shown {
		return ChangedLines(ctx, c, ch)
	} else if !c.JSON && ch.replacesBytes() {
		d.hidden.Store(true)
	}
	return "", nil
}

// Remark says so if the output lacks diffs that its reader would need.
func (d *PlanDiffs) Remark(console *output.Console) {
	if d.hidden.Load() {
		console.Inform("to see how the values change, add -p")
	}
}

// DiffRecords yields the changes of the metadata, and then those of the value. A zero record stands for no value.
func DiffRecords(before, after record.Record, diff func(a, b string) iter.Seq[linediff.Line]) iter.Seq[linediff.Line] {
	return func(yield func(linediff.Line) bool) {
		was, is := metadataOf(before), metadataOf(after)
		for i := range was {
			if before.Key != "" && after.Key != "" && was[i] != is[i] &&
				!yield(linediff.Notef("%s becomes %s", output.Printable(was[i]), output.Printable(is[i]))) {
				return
			}
		}
		oldText, oldEncoding := valuetext.Decode(before.Value)
		newText, newEncoding := valuetext.Decode(after.Value)
		if oldEncoding == valuetext.Binary || newEncoding == valuetext.Binary {
			if !bytes.Equal(before.Value, after.Value) {
				yield(linediff.Notef("Not shown: the changes of a binary value"))
			}
			return
		}
		isReencoded := before.Key != "" && after.Key != "" && oldEncoding != newEncoding
		if isReencoded && !yield(linediff.Notef("%s becomes %s", oldEncoding, newEncoding)) {
			return
		}
		diff(string(oldText), string(newText))(yield)
	}
}

// RequestConcurrency is how many requests a command has in flight if each may have a large value.
const RequestConcurrency = 4

// RowConcurrency returns how many rows to make at a time. A whole diff may be large, so only one is held in memory.
func RowConcurrency(c cli.Call) int {
	if c.Patch && !output.IsTerminal(c.Out) {
		return 1
	}
	return RequestConcurrency
}

// ChangedLines returns the lines below a row with both previews. Without -p, there are none if the previews say it all,
// or if one side has no value. If the lines take the previews' place on a terminal, it reduces the previews to the sizes.
func ChangedLines(ctx context.Context, c cli.Call, ch Comparison) (string, error) {
	if !c.Patch && !ch.replacesBytes() {
		return "", nil
	}
	before, after, err := ReadChange(ctx, c, ch.Change)
	if err != nil {
		return "", err
	}
	previewsSayAll := !ch.Old.Part && !ch.New.Part && IsOneLine(before.Value) && IsOneLine(after.Value)
	if previewsSayAll && !c.Patch {
		before.Value, after.Value = nil, nil
	}
	if !output.IsTerminal(c.Out) {
		return FormatDiff(c, DiffRecords(before, after, linediff.Unified)), nil
	}
	if !previewsSayAll && ch.replacesBytes() && isText(before.Value) && isText(after.Value) {
		ch.Old.Text, ch.New.Text = "", ""
	}
	return FormatDiff(c, DiffRecords(before, after, linediff.Abridged)), nil
}

func FormatDiff(c cli.Call, lines iter.Seq[linediff.Line]) string {
	var b strings.Builder
	screen := output.ScreenOf(c.Out)
	for line := range lines {
		b.WriteString(screen.DiffLine(line))
	}
	return b.String()
}

func IsOneLine(text []byte) bool {
	return !bytes.Contains(bytes.TrimSuffix(text, []byte("\n")), []byte("\n"))
}

// ReadChange returns the whole records before and after a change.
func ReadChange(ctx context.Context, c cli.Call, ch Change) (was, is record.Record, err error) {
	if was, err = readEvent(ctx, c.Gateway, ch.Was); err == nil {
		is, err = readEvent(ctx, c.Gateway, ch.Is)
	}
	if err != nil {
		return record.Record{}, record.Record{}, fmt.Errorf("%s: %w", output.Printable(ch.Is.Key), err)
	}
	return was, is, nil
}

// isText reports whether a value can be shown as lines.
func isText(value []byte) bool {
	_, encoding := valuetext.Decode(value)
	return encoding != valuetext.Binary
}

// IsUTF8Text reports whether a value is text that needs neither decoding nor escapes.
func IsUTF8Text(value []byte) bool { return utf8.Valid(value) && isText(value) }
