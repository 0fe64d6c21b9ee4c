package main

import (
	"context"
	"fmt"
	"net/url"
	"strconv"

	"ringkv/gateway/usage"
)

var duCommand = command{
	name: "du", args: "[PREFIX]", run: du,
	about: "shows the number of keys and bytes in each folder below PREFIX",
	more: `
  ringkv du
  ringkv du app/

The columns are keys, bytes of their values, and folder. Keys directly in PREFIX are
counted on the last line. The nodes add up the sizes from their indexes. With an ACL
token, or during a rebalance, all values are read, which takes as long as an export.`,
}

func du(ctx context.Context, c call) error {
	resp, err := c.gateway.fetch(ctx, request{path: "/du", query: url.Values{"prefix": {c.arg()}}})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	folders := 0
	err = eachLine(resp.Body, func(line []byte) error {
		var f usage.Folder
		if err := decode(line, &f); err != nil {
			return err
		}
		folders++
		_, err := fmt.Fprintf(c.out, "%9d %14d  %s\n", f.Keys, f.Bytes, printable(f.Name))
		return err
	})
	return c.explainEmptyList(folders, err)
}

// printable returns a name in a form that is safe for a terminal: quoted if it has special
// characters, and a dot if it is empty.
func printable(name string) string {
	if name == "" {
		return "."
	}
	if quoted := strconv.Quote(name); quoted[1:len(quoted)-1] != name {
		return quoted
	}
	return name
}
