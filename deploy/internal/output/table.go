package output

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"text/tabwriter"

	"golang.org/x/sync/errgroup"
)

// NewTable returns a writer that aligns tab-separated columns. Only a terminal gets the header.
func NewTable(to io.Writer, header string) *tabwriter.Writer {
	table := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	if IsTerminal(to) {
		_, _ = io.WriteString(table, header) // Flush reports a failure
	}
	return table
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
// outputs get tab-separated columns.
func (s *Spool[T]) Print(ctx context.Context, to io.Writer, header string, concurrency int,
	row func(context.Context, T) (string, error),
) (printed int, err error) {
	var out interface {
		io.Writer
		Flush() error
	} = bufio.NewWriter(to)
	if IsTerminal(to) {
		out = NewTable(to, header)
	}
	const batch = 100 // rows that are aligned and printed together
	in, err := s.decoder()
	for left := s.added; left > 0 && err == nil; left -= batch {
		lines := make([]string, min(left, batch))
		group, ctx := errgroup.WithContext(ctx)
		group.SetLimit(concurrency)
		for i := range lines {
			var item T
			unreadable := in.Decode(&item)
			group.Go(func() (err error) {
				if err = cmp.Or(unreadable, context.Cause(ctx)); err == nil {
					lines[i], err = row(ctx, item)
				}
				return err
			})
		}
		err = group.Wait() // the rows that succeeded are printed all the same
		for _, line := range lines {
			if line != "" {
				printed++
			}
			_, werr := io.WriteString(out, line)
			err = cmp.Or(err, werr)
		}
		err = cmp.Or(err, out.Flush())
	}
	return printed, err
}
