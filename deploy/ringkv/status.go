package main

import (
	"context"
	"flag"
	"fmt"
	"net/url"
	"text/tabwriter"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/cluster"
	"ringkv/gateway/settings"
)

var statusCommand = command{
	name: "status", about: "reports the health of the cluster, and lists its nodes",
	more: `
The exit status is 0 if the cluster is healthy, 1 if some keys are under-replicated or a
node takes no writes, 2 if some keys can't be read or written, and 3 if no gateway
answers. A cluster with fewer nodes than -replicas is under-replicated. A node that is
down stays listed until it is restarted or removed with kvnode remove, even after
the other nodes have replaced its replicas. Folders of a migration that need attention
are named, but count only for the exit status of ringkv folders.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		asJSON := flags.Bool("json", false, "print JSON, for scripts")
		return func(ctx context.Context, c call) error { return status(ctx, c, *asJSON) }
	},
}

// exitStatusOf maps the health of a cluster to the exit status.
var exitStatusOf = map[cluster.Level]int{cluster.Well: 0, cluster.Short: 1, cluster.Down: 2}

func status(ctx context.Context, c call, asJSON bool) error {
	var s cluster.Status
	text, err := c.gateway.FetchJSON(ctx, client.Request{Path: "/cluster"}, &s)
	if err != nil {
		return &settings.Exit{Status: 3, Err: err}
	}
	if text = output.EscapeJSON(text, c.out); !asJSON {
		text = []byte(s.Text())
	}
	if _, err := c.out.Write(text); err != nil {
		return err
	}
	if status := exitStatusOf[s.State]; status != 0 {
		return &settings.Exit{Status: status}
	}
	return nil
}

var whereCommand = command{
	name: "where", args: "KEY", about: "lists the nodes that hold the replicas of KEY", run: where,
	more: `
Each line has a node's ID, whether it is up, and its address. The replica set
depends only on the name, so KEY need not exist.`,
}

func where(ctx context.Context, c call) error {
	var key struct {
		Owners []struct {
			ID, Address string
			Passing     bool
		}
	}
	if _, err := c.gateway.FetchJSON(ctx,
		client.Request{Path: "/ring/owners", Query: url.Values{"key": {c.arg()}}},
		&key); err != nil {
		return err
	}
	if advice := c.leadingSlashAdvice(); advice != "" && c.isMissing(ctx) {
		return fmt.Errorf("there is no key %s%s", printable(c.arg()), advice)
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
