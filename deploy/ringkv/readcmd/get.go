// Package readcmd has the commands that read the keys: get, ls, grep, watch and du.
package readcmd

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

var Get = cli.Command{
	Name: "get", Args: "KEY", About: "prints the value of KEY, or with -r all values in a folder",
	JSON: "print each key as a line of ringkv export, with the version that put -if-version takes",
	More: `
  ringkv get app/db/host
  ringkv get app/logo > logo.png
  ringkv get -r app/
  ringkv get -json app/limit | jq -r .version
  ringkv get -at 14:05 app/db/host
  limit=$(ringkv get -q -exit-if-no 0 app/limit) || exit; echo "${limit:-10}"

A pipe or a file gets exactly the bytes of the value. On a terminal, control
characters and invalid UTF-8 are shown as escapes such as \x1b, and the output ends
with a newline. The exit status is 1 if KEY doesn't exist, and after a failure:
-exit-if-no tells the two apart. If some values at the time of -at were erased or dropped
from history, -r prints the other keys, names those, and exits with 1.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		recursive := flags.Bool("r", false, "print all keys of the folder KEY and its subfolders, as KEY:VALUE. As "+
			"KEY, app means app/, and '' means all keys. Values may have several lines, so scripts should add -json")
		at := cli.TimeFlag(flags, "at", "print the value as it was at")
		return func(ctx context.Context, c cli.Call) error {
			c.Gateway.ReadAsMachine()
			if !at.IsZero() {
				c.Inform("as of %s", cli.TimeWithZone(*at))
			}
			switch {
			case *recursive:
				return keyspace.ExplainTooOld(ctx, c, getFolder(ctx, c, *at))
			case !at.IsZero():
				return keyspace.ExplainTooOld(ctx, c, cli.OnKey(func(ctx context.Context, c cli.Call) error {
					return getPast(ctx, c, *at)
				})(ctx, c))
			case c.JSON:
				return cli.OnKey(getJSON)(ctx, c)
			}
			return cli.OnKey(runGet)(ctx, c)
		}
	},
	NoMeans: "KEY doesn't exist",
}

func runGet(ctx context.Context, c cli.Call) error {
	var value []byte // read completely first, so that a failure prints no partial value
	err := c.Gateway.Retry(ctx, func() (bool, error) {
		resp, err := c.Gateway.OpenValue(ctx, c.Arg())
		if err != nil {
			return false, err
		}
		defer resp.Body.Close()
		value, err = keyspace.ReadBody(resp.Body)
		return false, err
	})
	if keyspace.NeedsTransaction(c, err) {
		value, err = keyspace.GetByTransaction(ctx, c)
	}
	if errors.Is(err, client.ErrNoKey) {
		return keyspace.ExplainNoKey(ctx, c)
	} else if err != nil {
		return fmt.Errorf("get %s: %w", output.Printable(c.Arg()), err)
	}
	return printValue(c, value)
}

func printValue(c cli.Call, value []byte) error {
	if output.IsTerminal(c.Out) {
		value = output.ForTerminal(withoutUTF16(value))
	}
	_, err := c.Out.Write(value)
	return err
}

func getJSON(ctx context.Context, c cli.Call) error {
	rec, err := keyspace.ReadArgument(ctx, c)
	if err != nil {
		return err
	}
	return c.PrintJSON(json.RawMessage(keyfile.AppendLine(nil, rec)))
}

// getPast prints what a key held at a point in time.
func getPast(ctx context.Context, c cli.Call, at record.Version) error {
	rec, err := c.Gateway.ReadRecordAt(ctx, c.Arg(), at.String())
	if err != nil {
		return err
	}
	table, err := keyspace.ReadOwnerTable(ctx, c.Gateway) // the token may not read it
	mayBeInConsul := err != nil && !rec.Exists() && c.Gateway.LeftOut() != ""
	switch c.Gateway.ForgetLeftOut(); {
	case mayBeInConsul || table.Owners().Of(c.Arg()).In == keyspace.InConsul:
		return fmt.Errorf("%s is, or may be, in Consul, which keeps no history", output.Printable(c.Arg()))
	case !rec.Exists():
		return c.NoSuchKey(fmt.Errorf("there was no key %s at that time%s", output.Printable(c.Arg()),
			cmp.Or(c.LeadingSlashAdvice(), ". ringkv log shows its changes. For a folder, add -r")))
	case c.JSON:
		return c.PrintJSON(json.RawMessage(keyfile.AppendLine(nil, rec)))
	}
	return printValue(c, rec.Value)
}

func getFolder(ctx context.Context, c cli.Call, at record.Version) error {
	if c.FolderAdvice() != "" {
		c.Args = []string{c.Arg() + "/"}
	}
	bar := output.BeginReading(ctx, c.Arg(), c.Out)
	if c.JSON { // import takes these lines
		out := keyspace.ExportWriter{Out: c.Out}
		return out.Finish(scan(ctx, c, at, bar, func(rec record.Record) error { return out.WriteLine(keyfile.AppendLine(nil, rec)) }))
	}
	out, isTerminal := bufio.NewWriterSize(c.Out, 64<<10), output.IsTerminal(c.Out)
	err := scan(ctx, c, at, bar, func(rec record.Record) error {
		if isTerminal {
			rec.Value = withoutUTF16(rec.Value)
		}
		return printKeyAndText(out, rec.Key, rec.Value, isTerminal)
	})
	return errors.Join(err, flush(out, err))
}

// flush flushes out. It returns nil if that fails with the known error, to avoid reporting it twice.
func flush(out *bufio.Writer, known error) error {
	if err := out.Flush(); !errors.Is(known, err) {
		return err
	}
	return nil
}
