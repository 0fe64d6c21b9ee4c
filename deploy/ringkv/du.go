package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/usage"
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
}

func du(ctx context.Context, c call) error {
	folders := 0
	r := client.Request{Path: "/du", Query: url.Values{"prefix": {c.arg()}}}
	err := c.gateway.FetchLines(ctx, r, func(line []byte) error {
		var f usage.Folder
		if err := client.Decode(line, &f); err != nil {
			return err
		}
		if folders++; c.json {
			return c.printJSON(json.RawMessage(line))
		}
		header := ""
		if folders == 1 && output.IsTerminal(c.out) {
			header = fmt.Sprintf("%9s %14s  %s\n", "KEYS", "BYTES", "FOLDER")
		}
		_, err := fmt.Fprintf(c.out, "%s%9d %14d  %s\n", header, f.Keys, f.Bytes, printable(f.Name))
		return err
	})
	return c.explainEmptyList(folders, err)
}

func printable(name string) string { return output.Printable(name) }
