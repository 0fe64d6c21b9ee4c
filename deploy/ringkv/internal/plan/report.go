package plan

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/changeset"
	"ringkv/hashring/protocol/record"
)

// This file prints a plan and its outcome, as text or as JSON.

// ShowsDiffs reports whether each row has its step's Values, and is followed by its Diff. A pipe or a file gets values only
// with -p, since it may be the log of a job.
func (p *Plan) ShowsDiffs() bool {
	byDefault := !p.JSON && !p.Quiet && output.IsTerminal(p.Out)
	return p.Patch || byDefault
}

// notShown stands in for Values, so that the last column keeps its place.
const notShown = "(not shown)"

// row returns the line of a step. If the rows are hidden, it warns of a key that can't be changed.
func (p *Plan) row(s *Step) (line string) {
	author, lastColumn := p.authorOf(s), ""
	if author.Client != "" {
		lastColumn = "\tby " + author.String()
	}
	if author.Reason != "" {
		lastColumn += "\tfor " + strconv.Quote(author.Reason)
	}
	switch {
	case p.JSON:
		row := jsonRow{Key: s.Key, Action: s.Action, Reason: s.Reason, By: author}
		if s.Target != nil {
			row.To = s.Target.Key
		}
		line = row.line()
	case !p.Quiet:
		values := notShown
		if p.ShowsDiffs() {
			values = s.Values
		}
		line = fmt.Sprintf("%s\t%s\t%s\t%s%s\n", output.Printable(s.Key), s.Action, s.Reason, cmp.Or(s.Note, values), lastColumn)
	default:
		line = fmt.Sprintf("%s\t%s\t%s%s\n", output.Printable(s.Key), s.Action, s.Reason, lastColumn)
	}
	if p.ShowsDiffs() {
		line += s.Diff
	} else if s.Skip && p.hidesRows() {
		p.Hint("%s stays: %s", output.Printable(s.Key), s.Reason)
	}
	return line
}

// hidesRows reports whether quiet mode leaves out the rows, as it does unless somebody has to read them.
func (p *Plan) hidesRows() bool { return p.Quiet && !p.JSON && !p.DryRun && !p.MayAsk && !p.Patch }

// RowsOut returns where the rows are printed.
func (p *Plan) RowsOut() io.Writer {
	if p.hidesRows() {
		return io.Discard
	}
	return p.Out
}

// Remark says what the rows imply, and don't show.
func (p *Plan) Remark() {
	if p.spared > 0 {
		p.Hint("leaving %s alone because of locks: see -include-locked", output.Count(p.spared, "key"))
	}
	if p.endedLocks.N > 0 {
		p.Hint("this ends the lock of %s, so that a second session can acquire it", p.endedLocks)
	}
	if p.changedLocks.N > 0 {
		p.Hint("this changes %s, on which the holder of a lock or semaphore may rely", p.changedLocks)
	}
	if p.newTTLs.N > 0 {
		p.Hint("this also adds or removes the ttl of %s", p.newTTLs)
	}
}

// printOutcome prints the counts, and the command that takes the change back.
func (p *Plan) printOutcome(ctx context.Context) error {
	if p.OwnOutcome {
		return nil
	}
	undo := ""
	if p.done > 0 { // otherwise any write was a copy that has been reverted
		undo = p.UndoCommand(ctx)
	}
	if p.JSON {
		return PrintUndo(p.Printer, undo, p.PrintJSON(p.outcome(undo)))
	}
	return PrintUndo(p.Printer, undo, p.PrintSummary("%d of %s %s", p.done, output.Count(p.todo, "key"), p.Verb.orChange().Outcome))
}

func (p *Plan) outcome(undo string) Outcome {
	return Outcome{Planned: p.todo, Changed: p.done, Skipped: p.skipped, DryRun: p.DryRun,
		Atomic: p.mode == transaction || p.mode == recursiveDelete || p.todo <= 1, Undo: undo}
}

// A jsonRow is a key in the output of -json.
type jsonRow struct {
	Key    string `json:"key"`
	Action string `json:"action"`
	To     string `json:"to,omitempty"` // where the key is copied or moved
	Reason string `json:"reason"`
	// By is who wrote the value that is replaced or deleted, and why.
	By client.Author `json:"by,omitzero"`
}

func (r jsonRow) line() string {
	var line strings.Builder
	_ = output.Printer{Out: &line}.PrintJSON(r) // never fails for this type and writer
	return line.String()
}

// An Outcome is the last line of -json.
type Outcome struct {
	Planned int    `json:"planned"`
	Changed int    `json:"changed"`
	Skipped int    `json:"skipped"` // keys that should have changed, and are left alone
	Atomic  bool   `json:"atomic"`
	DryRun  bool   `json:"dry_run,omitzero"`
	Undo    string `json:"undo,omitempty"`
}

// printStays reports a key that isn't changed after all. It is safe for concurrent use.
func (p *Plan) printStays(key, why string) (err error) {
	p.printing.Lock()
	defer p.printing.Unlock()
	switch {
	case p.JSON:
		err = p.PrintJSON(jsonRow{Key: key, Action: "stays", Reason: why})
	case p.Quiet:
		p.Hint("%s stays: %s", output.Printable(key), why)
	default:
		p.HideProgress(p.Out)
		_, err = fmt.Fprintf(p.Out, "%s stays: %s\n", output.Printable(key), why)
	}
	return err
}

// ExplainConflict says why a key has failed its condition.
func ExplainConflict(c changeset.Conflict) string {
	if c.Expired {
		return "its ttl is over"
	}
	return changedBySomebody(c.Version)
}

// changedBySomebody describes a key's present version, which is zero if it has no value.
func changedBySomebody(now record.Version) string {
	if now.IsZero() {
		return "somebody deleted it"
	}
	return "somebody changed it at " + output.ShortTime(now.Time())
}
