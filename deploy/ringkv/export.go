package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/url"
	"strings"

	"github.com/schollz/progressbar/v3"

	"ringkv/gateway/keyfile"
)

var exportCommand = command{
	name: "export", args: "[PREFIX]",
	about: "prints all keys, or those that begin with PREFIX, with their values",
	more: `
  ringkv export > keys.jsonl
  ringkv export app/ > app.jsonl
  ringkv export -data node1,node2,node3 > keys.jsonl

Each key is a line of JSON. ringkv import takes them back. If the exit status
isn't 0, some keys are missing, or none begins with PREFIX.

The last example reads the data directories of nodes that don't run, also those
of earlier versions.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		var dirs []string
		flags.Func("data", "read these data `directories` of nodes that have stopped, "+
			"with commas between them, and ask no gateway", func(list string) error {
			for dir := range strings.SplitSeq(list, ",") {
				if dir = strings.TrimSpace(dir); dir != "" {
					dirs = append(dirs, dir)
				}
			}
			if len(dirs) == 0 {
				return errors.New("name a directory")
			}
			return nil
		})
		incomplete := flags.Bool("incomplete", false,
			"with -data: go on, though the data of too many nodes is missing")
		return func(ctx context.Context, c call) error {
			if len(dirs) == 0 {
				return export(ctx, c)
			}
			return exportData(ctx, c, dirs, *incomplete)
		}
	},
}

// An exporter copies lines from a gateway to out, and only whole ones.
type exporter struct {
	gateway *client
	prefix  string
	to      io.Writer
	out     *bufio.Writer // buffers the writes to the destination
	bar     *progressbar.ProgressBar
	keys    int
	last    []byte // line that was written
}

func export(ctx context.Context, c call) error {
	e := exporter{gateway: c.gateway, prefix: c.arg(), to: c.out,
		out: bufio.NewWriterSize(c.out, 256<<10), bar: newKeyCount(c.out)}
	err := c.gateway.persist(ctx, func() (bool, error) {
		before := e.keys
		err := e.copy(ctx)
		return e.keys > before, err
	})
	if err = c.orNoKey(e.keys, err); err != nil && e.keys > 0 {
		err = fmt.Errorf("keys are missing behind the first %d, so export them again: %w", e.keys, err)
	}
	_ = e.bar.Finish()
	return errors.Join(err, flush(e.out, err))
}

// flush returns no error that is known already.
func flush(out *bufio.Writer, known error) error {
	if err := out.Flush(); !errors.Is(known, err) {
		return err
	}
	return nil
}

// copy copies the lines behind the last one.
func (e *exporter) copy(ctx context.Context) error {
	query := url.Values{"prefix": {e.prefix}}
	if e.last != nil {
		last, err := keyfile.ParseLine(e.last)
		if err != nil {
			return err
		}
		query.Set("after", last.Key)
	}
	resp, err := e.gateway.ask(ctx, request{path: "/export", query: query})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return eachLine(resp.Body, func(line []byte) error {
		if e.last = line; e.keys%1000 == 0 {
			_ = e.bar.Set(e.keys) // a terminal that is gone
		}
		e.keys++
		_, err := e.out.Write(escapeJSON(line, e.to))
		return err
	})
}
