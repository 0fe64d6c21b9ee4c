package output

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"text/tabwriter"

	"golang.org/x/sync/errgroup"
)

// PrintRows prints a row for each item that fill adds, once fill has ended without an error. Making
// a row may take requests, so up to concurrency rows are made at a time. Empty rows aren't counted.
// A terminal gets a header and aligned columns, and other outputs get tab-separated columns.
func PrintRows[T any](ctx context.Context, to io.Writer, header string, concurrency int,
	fill func(add func(T) error) error, row func(context.Context, T) (string, error),
) (printed int, err error) {
	var out interface {
		io.Writer
		Flush() error
	} = bufio.NewWriter(to)
	if IsTerminal(to) {
		out = tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
		_, _ = io.WriteString(out, header) // Flush reports a failure
	}
	err = spool(fill, func(items []T) error {
		lines := make([]string, len(items))
		group, ctx := errgroup.WithContext(ctx)
		group.SetLimit(concurrency)
		for i, item := range items {
			group.Go(func() (err error) {
				if err = context.Cause(ctx); err == nil {
					lines[i], err = row(ctx, item)
				}
				return err
			})
		}
		err := group.Wait() // the rows that succeeded are printed all the same
		for _, line := range lines {
			if line != "" {
				printed++
			}
			_, werr := io.WriteString(out, line)
			err = cmp.Or(err, werr)
		}
		return cmp.Or(err, out.Flush())
	})
	return printed, err
}

// spool collects the items that fill adds in a temporary file, since they may not fit in memory. If
// fill succeeds, spool passes them to do in batches.
func spool[T any](fill func(add func(T) error) error, do func([]T) error) error {
	file, err := TempFile()
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // nothing is read from it afterwards
	out, added := bufio.NewWriter(file), 0
	lines := json.NewEncoder(out)
	if err := fill(func(item T) error { added++; return lines.Encode(item) }); err != nil {
		return err
	}
	if err := out.Flush(); err != nil {
		return err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	for in := json.NewDecoder(file); added > 0; {
		batch := make([]T, min(added, 100))
		for i := range batch {
			if err := in.Decode(&batch[i]); err != nil {
				return err
			}
		}
		if err := do(batch); err != nil {
			return err
		}
		added -= len(batch)
	}
	return nil
}

// TempFile returns a file that is gone once it is closed.
func TempFile() (*os.File, error) {
	file, err := os.CreateTemp("", "ringkv-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}
