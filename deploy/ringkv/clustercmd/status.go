// Package clustercmd has the commands that describe a cluster and its clients: status, top, where and readers.
package clustercmd

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/rollouts"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/gateway/program/settings"
)

var Status = cli.Command{
	Name: "status", About: "reports the health of the cluster, and lists its nodes and gateways", Run: status,
	JSON: "print the status as one JSON object, for scripts",
	More: `
The exit status is 0 if the cluster is healthy, 1 if some keys are under-replicated or a
node takes no writes, 2 if some keys can't be read or written through this gateway, and 3
if it doesn't respond or returns an error. A cluster with fewer nodes than -replicas is
under-replicated. A node that is down stays listed until it is restarted or removed with
kvnode remove, even after the other nodes have replaced its replicas.

The exit status is also 1 if a node runs twice, or if a lock of an adopted folder has another
holder in Consul. With ACLs, the latter check needs a token that may read the lock: either the
gateway's token or this command's. A folder whose requests fail, as when it is still in Consul
and Consul is down, makes the exit status 2. So do tokens that Consul can't check.

"To do" also names each setting that leaves a secured cluster open to clients without a token.
Some details need a valid token. These entries don't change the exit status, and neither
does a gateway that is down.

Each mirror into this cluster is listed with its lag, if the token may read its folder. A
mirror that is five minutes behind is also under "To do". Mirrors don't change the exit status.`,
}

// detailTimeout limits the wait for the mirrors, and that for the rollouts.
const detailTimeout = 10 * time.Second

// exitStatusOf maps the health of a cluster to the exit status.
var exitStatusOf = map[diagnosis.Level]int{diagnosis.Well: 0, diagnosis.Short: 1, diagnosis.Down: 2}

func status(ctx context.Context, c cli.Call) error {
	var s diagnosis.Status
	text, err := c.Gateway.FetchJSON(ctx, client.Request{Path: "/cluster"}, &s)
	if err != nil {
		return &settings.Exit{Status: 3, Err: err}
	}
	hasKeys := s.State != diagnosis.Down // rollouts and mirrors are stored as keys
	var lags []MirrorLag
	if hasKeys {
		lags = readLags(ctx, c)
	}
	if c.JSON {
		text = output.EscapeJSON(withMirrors(withTodos(text, mirrorTodos(lags)), lags), c.Out)
	} else {
		s.Todo = append(s.Todo, mirrorTodos(lags)...)
		text = []byte(statusText(&s, c.Out))
	}
	if _, err := c.Out.Write(text); err != nil {
		return err
	}
	if !c.JSON && hasKeys {
		bounded, cancel := context.WithTimeout(ctx, detailTimeout)
		defer cancel()
		_, err := rollouts.Print(bounded, c) // the status needs no token
		if client.FailureOf(err).Transient {
			c.Hint("any rollouts are left out, since they can't be read: %v", err)
		}
		if err := printLags(c, lags); err != nil {
			return err
		}
	}
	if status := exitStatusOf[s.State]; status != 0 {
		return &settings.Exit{Status: status}
	}
	return nil
}

var levelStyles = map[diagnosis.Level]output.Style{
	diagnosis.Well: output.Green, diagnosis.Short: output.Yellow, diagnosis.Down: output.Red,
}

// statusText leaves it to the terminal to wrap sentences, so that the commands in them can be copied.
func statusText(s *diagnosis.Status, out io.Writer) string {
	if !output.IsTerminal(out) {
		return s.Text()
	}
	screen := output.ScreenOf(out)
	nodes, notes := s.TextParts()
	if notes != "" {
		notes = string(output.ForTerminal([]byte(notes)))
	}
	return screen.Paint(levelStyles[s.State], output.Line(s.Summary)) + "\n\n" + screen.Align(nodes) + notes
}

var Where = cli.Command{
	Name: "where", Args: "KEY", About: "lists the nodes that hold the replicas of KEY", Run: where,
	JSON: "print each node as a JSON object on one line",
	More: `
Each line has a node's ID, whether it is up, and its address. The replica set
depends only on the name, so KEY need not exist.`,
}

func where(ctx context.Context, c cli.Call) error {
	var key struct {
		Owners []struct {
			ID      string `json:"id"`
			Address string `json:"address"`
			Passing bool   `json:"passing"`
		}
	}
	if _, err := c.Gateway.FetchJSON(ctx,
		client.Request{Path: "/ring/owners", Query: url.Values{"key": {c.Arg()}}},
		&key); err != nil {
		return err
	}
	if advice := c.LeadingSlashAdvice(); advice != "" && isMissing(ctx, c) {
		return fmt.Errorf("there is no key %s%s", output.Printable(c.Arg()), advice)
	}
	if c.JSON {
		return cli.PrintEach(c, key.Owners)
	}
	table := output.NewTable(ctx, c.Out, "NODE\tSTATE\tADDRESS\n")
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
