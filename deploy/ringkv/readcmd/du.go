package readcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/usage"
)

var Du = cli.Command{
	Name: "du", Args: "[PREFIX]", Run: du,
	About: "shows the number of keys and bytes in each folder below PREFIX",
	JSON:  "print each folder as a JSON object on one line",
	More: `
  ringkv du
  ringkv du app/

The columns are keys, bytes of their values, and folder. Keys directly in PREFIX are
counted on the last line. The nodes add up the sizes from their indexes. If you need an
ACL token, or during a rebalance or a migration from Consul, each key is listed instead,
which takes longer.`,
	NoMeans: "no key begins with PREFIX",
}

func du(ctx context.Context, c cli.Call) error {
	const batch = 1000 // rows that a terminal gets together
	folders, isTerminal := 0, output.IsTerminal(c.Out)
	table := output.NewTable(ctx, c.Out, fmt.Sprintf("%9s\t%13s\tFOLDER\n", "KEYS", "BYTES"))
	r := client.Request{Path: "/du", Query: url.Values{"prefix": {c.Arg()}}}
	progress := output.BeginReading(ctx, c.Arg(), nil)
	defer progress.Finish()
	err := c.Gateway.FetchLines(ctx, r, func(line []byte) error {
		var f usage.Folder
		if err := client.Decode(line, &f); err != nil {
			return err
		}
		progress.Add(int(f.Keys))
		if folders++; c.JSON {
			return c.PrintJSON(json.RawMessage(line))
		}
		if !isTerminal {
			_, err := fmt.Fprintf(c.Out, "%9d %14d  %s\n", f.Keys, f.Bytes, output.Printable(f.Name))
			return err
		}
		_, err := fmt.Fprintf(table, "%9d\t%13d\t%s\n", f.Keys, f.Bytes, output.Printable(f.Name))
		if err == nil && folders%batch == 0 {
			return table.Flush()
		}
		return err
	})
	return c.ExplainEmptyList(folders, cmp.Or(err, table.Flush()))
}
