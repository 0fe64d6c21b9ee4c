package backupcmd

import (
	"context"
	"errors"
	"fmt"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
	"ringkv/gateway/program/settings"
)

var Export = cli.Command{
	Name: "export", Args: "[PREFIX]",
	About: "prints all keys, or those that begin with PREFIX, with their values",
	JSON:  "has no effect, since the output is always JSON",
	More: `
  ringkv export > keys.jsonl
  ringkv export app/ > app.jsonl
  ringkv export -dir config app/
  ringkv export -data node1,node2,node3 > keys.jsonl

Each key is one line of JSON, which ringkv import restores. A non-zero exit status
means that no key begins with PREFIX, or that the export is incomplete, and import
then rejects it. The export is a snapshot, unless it is resumed or the nodes keep no
history. Keys that are stored in Consul, because of -from-consul, are not included.

With -dir, the key app/db/host of the folder app/ becomes the file config/db/host, as ringkv
apply reads it. A key that ends in a slash becomes a directory. Files have no type, flags or TTL,
and only their owner may read them. If a key can't be such a file, as with .. or a dot file's
name, or a/b beside a, export names the key, writes the others, and exits with status 1.
The status is also 1 if Git ignores a file. An empty directory gets a .gitkeep.

With -data, it reads the data directories of stopped nodes, including those of
earlier releases, and needs no gateway.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		var dirs []string
		flags.RepeatableFunc("data", "comma-separated data `directories` of stopped nodes, to read "+
			"instead of a gateway", func(list string) error {
			var more settings.List
			_ = more.Set(list) // it stays empty then
			if dirs = append(dirs, more...); len(dirs) == 0 {
				return errors.New("name a directory")
			}
			return nil
		})
		flags.OfflineIf(func() bool { return len(dirs) > 0 })
		incomplete := flags.Bool("incomplete", false,
			"with -data: export even if too few directories are given, so keys may be missing or stale. "+
				"Also export the old copies of folders that are in Consul")
		dir := flags.String("dir", "", "write the keys of the folder PREFIX as files into this `directory`, which "+
			"must be new or empty")
		return func(ctx context.Context, c cli.Call) error {
			switch toFiles := flags.Given("dir"); {
			case toFiles && len(dirs) > 0:
				return &settings.UsageError{Problem: "-dir reads from a gateway: leave out -data, or -dir"}
			case toFiles:
				return exportDir(ctx, c, *dir)
			case len(dirs) == 0:
				return export(ctx, c)
			}
			return exportData(ctx, c, dirs, *incomplete)
		}
	},
	NoMeans: "no key begins with PREFIX",
}

func export(ctx context.Context, c cli.Call) error {
	out := keyspace.ExportWriter{Out: c.Out}
	var ephemeral output.SomeKeys
	e := client.Export{Gateway: c.Gateway, Prefix: c.Arg(), Bar: output.BeginReading(ctx, c.Arg(), c.Out)}
	err := client.ForEach(e.Lines(ctx), func(line client.ExportLine) error {
		if line.EndsWithSession {
			ephemeral.Add(1, keyOf(line))
		}
		return out.WriteLine(line.Text)
	})
	if err = c.ExplainEmptyList(e.Keys, err); err != nil && e.Keys > 0 {
		err = fmt.Errorf("keys are missing behind the first %d, so export them again: %w", e.Keys, err)
	}
	e.Bar.Finish()
	warnOfEphemeral(c, ephemeral)
	return out.Finish(err)
}

func keyOf(line client.ExportLine) string {
	rec, _ := keyfile.ParseLine(line.Text) // without its name, the key still counts
	return rec.Key
}

// warnOfEphemeral names the exported keys that have to end with their sessions.
func warnOfEphemeral(c cli.Call, keys output.SomeKeys) {
	if keys.N > 0 {
		c.Hint("these keys are deleted when their session ends, and an import would make them permanent: %s. ringkv "+
			"backup leaves such keys out", keys)
	}
}
