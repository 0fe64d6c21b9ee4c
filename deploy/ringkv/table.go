package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"text/tabwriter"

	"golang.org/x/sync/errgroup"
)

// rows prints a row for each thing that fill adds, once fill has ended without an error. Since a
// row may take requests, so many are made at a time. Empty ones don't count. On a terminal, there
// is a head, and the columns are straight. Elsewhere, there are tabs between them.
func rows[T any](ctx context.Context, to io.Writer, head string, atOnce int,
	fill func(add func(T) error) error, row func(context.Context, T) (string, error),
) (printed int, err error) {
	var out interface {
		io.Writer
		Flush() error
	} = bufio.NewWriter(to)
	if isTerminal(to) {
		out = tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
		_, _ = io.WriteString(out, head) // an error comes again
	}
	err = later(fill, func(things []T) error {
		lines := make([]string, len(things))
		group, ctx := errgroup.WithContext(ctx)
		group.SetLimit(atOnce)
		for i, thing := range things {
			group.Go(func() (err error) {
				if err = context.Cause(ctx); err == nil {
					lines[i], err = row(ctx, thing)
				}
				return err
			})
		}
		err := group.Wait() // the other lines may still tell something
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

// later calls do with all that fill adds, some at a time, once fill has ended without an error. A
// file keeps it, since there may be more than memory holds.
func later[T any](fill func(add func(T) error) error, do func([]T) error) error {
	file, err := tempFile()
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // nobody needs it any more
	out, added := bufio.NewWriter(file), 0
	lines := json.NewEncoder(out)
	if err := fill(func(one T) error { added++; return lines.Encode(one) }); err != nil {
		return err
	}
	if err := out.Flush(); err != nil {
		return err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	for in := json.NewDecoder(file); added > 0; {
		some := make([]T, min(added, 100))
		for i := range some {
			if err := in.Decode(&some[i]); err != nil {
				return err
			}
		}
		if err := do(some); err != nil {
			return err
		}
		added -= len(some)
	}
	return nil
}
