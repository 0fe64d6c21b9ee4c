package output

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"strings"
	"text/tabwriter"

	"golang.org/x/sync/errgroup"
)

// A Table aligns tab-separated columns. On a terminal, it escapes the cells, and fits the rows to the width: see
// layout.go. Lines without a tab pass unchanged.
type Table interface {
	io.Writer
	// Flush prints the lines that were written since the last call.
	Flush() error
}

// NewTable returns an empty table. Only a terminal gets the header. The progress of ctx makes way for the rows.
func NewTable(ctx context.Context, to io.Writer, header string) Table {
	j, _ := ctx.Value(jobKey{}).(*job)
	return ScreenOf(to).newTable(to, header, false, j)
}

func (s Screen) newTable(to io.Writer, header string, compact bool, j *job) Table {
	if !s.isTerminal() {
		return tabwriter.NewWriter(to, 0, 0, len(gap), ' ', 0)
	}
	return &fittedTable{to: to, job: j, layout: layout{screen: s, titles: cellsOf(header), compact: compact}}
}

// Align returns a whole Table. The first line of rows is the header, which pipes get, too.
func (s Screen) Align(rows string) string { return s.align(rows, false) }

// AlignCompact is Align for a screen that is redrawn. It also shortens keys, so that a row takes one line.
func (s Screen) AlignCompact(rows string) string { return s.align(rows, true) }

func (s Screen) align(rows string, compact bool) string {
	header := ""
	if s.isTerminal() {
		header, rows, _ = strings.Cut(rows, "\n")
	}
	var b strings.Builder
	table := s.newTable(&b, header, compact, nil)
	_, _ = io.WriteString(table, rows) // a Builder takes everything
	_ = table.Flush()
	return b.String()
}

// A fittedTable is the Table of a terminal.
type fittedTable struct {
	strings.Builder
	to     io.Writer
	job    *job // nil if no progress is shown
	layout layout
}

func (t *fittedTable) Flush() error {
	defer t.Reset()
	if t.Len() == 0 {
		return nil
	}
	if t.job != nil {
		t.job.console.HideProgress(t.to)
	}
	_, err := io.WriteString(t.to, t.layout.format(t.String()))
	return err
}

// PrintRows prints a row for each item that fill adds, once fill has ended without an error: see Spool.Print.
func PrintRows[T any](ctx context.Context, to io.Writer, header string, concurrency int,
	fill func(add func(T) error) error, row func(context.Context, T) (string, error),
) (printed int, err error) {
	var items Spool[T]
	defer items.Close()
	if err := fill(items.Add); err != nil {
		return 0, err
	}
	return items.Print(ctx, to, header, concurrency, row)
}

// Print prints a row for each item, after the last Add. Making a row may take requests, so up to concurrency
// rows are made at a time. Empty rows aren't counted. A terminal gets a header and aligned columns, and other
// outputs get tab-separated columns. With a concurrency of 1, those outputs need memory for only one row.
func (s *Spool[T]) Print(ctx context.Context, to io.Writer, header string, concurrency int,
	row func(context.Context, T) (string, error),
) (printed int, err error) {
	var out Table = bufio.NewWriter(to)
	const flushEvery = 100 // rows that are aligned and printed together
	batch := flushEvery
	phase := Phase{Name: "printing", Unit: "row", Total: s.added, Out: to}
	if to == io.Discard {
		phase.Name, phase.Unit = "planning", "key"
	}
	if IsTerminal(to) {
		out, phase.Out = NewTable(ctx, to, header), nil // the table makes way for its rows
	} else if concurrency == 1 {
		batch = 1
	}
	progress := Begin(ctx, phase)
	defer progress.Finish()
	in, err := s.decoder()
	for left := s.added; left > 0 && err == nil; left -= batch {
		lines := make([]string, min(left, batch))
		group, ctx := errgroup.WithContext(ctx)
		group.SetLimit(concurrency)
		for i := range lines {
			var item T
			unreadable := in.Decode(&item)
			makeRow := func() (err error) {
				if err = cmp.Or(unreadable, context.Cause(ctx)); err == nil {
					lines[i], err = row(ctx, item)
					progress.Add(1)
				}
				return err
			}
			if batch == 1 { // to wake another thread for it would cost more than most rows
				err = makeRow()
			} else {
				group.Go(makeRow)
			}
		}
		err = cmp.Or(group.Wait(), err) // the rows that succeeded are printed all the same
		for _, line := range lines {
			if line != "" {
				printed++
			}
			_, werr := io.WriteString(out, line)
			err = cmp.Or(err, werr)
		}
		isLast := err != nil || left <= batch
		if isLast || (s.added-left+batch)%flushEvery == 0 {
			err = cmp.Or(err, out.Flush())
		}
	}
	return printed, err
}
