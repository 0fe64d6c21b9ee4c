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
	about: "shows how many keys and bytes the folders below PREFIX have",
	more: `
  ringkv du
  ringkv du app/

Keys that lie in PREFIX itself are on the last line. The nodes add up the sizes
from their index. With a token, or during a rebalance, all values are read, which
takes as long as an export.`,
}

func du(ctx context.Context, c call) error {
	resp, err := c.gateway.ask(ctx, request{path: "/du", query: url.Values{"prefix": {c.arg()}}})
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
		_, err := fmt.Fprintf(c.out, "%9d %14d  %s\n", f.Keys, f.Bytes, shown(f.Name))
		return err
	})
	return c.orNoKey(folders, err)
}

// shown returns a name as a terminal can show it.
func shown(name string) string {
	if name == "" {
		return "."
	}
	if quoted := strconv.Quote(name); quoted[1:len(quoted)-1] != name {
		return quoted
	}
	return name
}
