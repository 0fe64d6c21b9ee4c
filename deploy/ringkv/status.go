package main

import (
	"context"
	"flag"
	"fmt"
	"net/url"
	"text/tabwriter"

	"ringkv/gateway/cluster"
	"ringkv/gateway/settings"
)

var statusCommand = command{
	name: "status", about: "says whether all keys are safe, and shows the nodes",
	more: `
The exit status is 0 if all is well, 1 if some keys lack copies, 2 if some can't
be read or written, and 3 if no gateway answers. A node that is down stays listed
until it is started or given up, also once the others have replaced its copies.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		asJSON := flags.Bool("json", false, "print JSON, for scripts")
		return func(ctx context.Context, c call) error { return status(ctx, c, *asJSON) }
	},
}

// statusOf has the exit status of each level.
var statusOf = map[cluster.Level]int{cluster.Well: 0, cluster.Short: 1, cluster.Down: 2}

func status(ctx context.Context, c call, asJSON bool) error {
	var s cluster.Status
	text, err := c.gateway.get(ctx, request{path: "/cluster"}, &s)
	if err != nil {
		return &settings.Exit{Status: 3, Err: err}
	}
	if text = escapeJSON(text, c.out); !asJSON {
		text = []byte(s.Text())
	}
	if _, err := c.out.Write(text); err != nil {
		return err
	}
	if status := statusOf[s.State]; status != 0 {
		return &settings.Exit{Status: status}
	}
	return nil
}

var whereCommand = command{
	name: "where", args: "KEY", about: "names the nodes that store KEY", run: where,
	more: `
They are the same whether KEY has a value or not.`,
}

func where(ctx context.Context, c call) error {
	var key struct {
		Owners []struct {
			ID, Address string
			Passing     bool
		}
	}
	if _, err := c.gateway.get(ctx,
		request{path: "/ring/owners", query: url.Values{"key": {c.arg()}}},
		&key); err != nil {
		return err
	}
	if advice := c.leadingSlash(); advice != "" && c.isMissing(ctx) {
		return fmt.Errorf("there is no key %s%s", shown(c.arg()), advice)
	}
	table := tabwriter.NewWriter(c.out, 0, 0, 2, ' ', 0)
	for _, o := range key.Owners {
		state := "up"
		if !o.Passing {
			state = "down"
		}
		if _, err := fmt.Fprintf(table, "%s\t%s\t%s\n", o.ID, state, o.Address); err != nil {
			return err
		}
	}
	return table.Flush()
}
