package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/usage"
)

var duCommand = command{
	name: "du", args: "[PREFIX]", run: du,
	about: "shows the number of keys and bytes in each folder below PREFIX",
	json:  "print each folder as a JSON object on one line",
	more: `
  ringkv du
  ringkv du app/

The columns are keys, bytes of their values, and folder. Keys directly in PREFIX are
counted on the last line. The nodes add up the sizes from their indexes. If you need an
ACL token, or during a rebalance or a migration from Consul, each key is listed instead,
which takes longer.`,
	noMeans: "no key begins with PREFIX",
}

func du(ctx context.Context, c call) error {
	const batch = 1000 // rows that a terminal gets together
	folders, isTerminal := 0, output.IsTerminal(c.out)
	table := output.NewTable(c.out, fmt.Sprintf("%9s\t%13s\tFOLDER\n", "KEYS", "BYTES"))
	r := client.Request{Path: "/du", Query: url.Values{"prefix": {c.arg()}}}
	progress := output.BeginReading(ctx, c.arg(), nil)
	defer progress.Finish()
	err := c.gateway.FetchLines(ctx, r, func(line []byte) error {
		var f usage.Folder
		if err := client.Decode(line, &f); err != nil {
			return err
		}
		progress.Add(int(f.Keys))
		if folders++; c.json {
			return c.printJSON(json.RawMessage(line))
		}
		if !isTerminal {
			_, err := fmt.Fprintf(c.out, "%9d %14d  %s\n", f.Keys, f.Bytes, printable(f.Name))
			return err
		}
		_, err := fmt.Fprintf(table, "%9d\t%13d\t%s\n", f.Keys, f.Bytes, printable(f.Name))
		if err == nil && folders%batch == 0 {
			return table.Flush()
		}
		return err
	})
	return c.explainEmptyList(folders, cmp.Or(err, table.Flush()))
}

func printable(name string) string { return output.Printable(name) }
