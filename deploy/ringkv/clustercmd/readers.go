package clustercmd

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/docker/go-units"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
)

var Readers = cli.Command{
	Name: "readers", Args: "KEY", Run: listReaders,
	About: "lists the clients that watch KEY, or a prefix of it",
	JSON:  "print each client as a JSON object on one line",
	More: `
Clients watch with blocking queries or /watch/ streams. Each line has the client's
address, the key or prefix that it watches, for how long, and whether it has the newest
value. Clients that got a response within the last minute and have sent no new query are
listed too.`,
	NoMeans: "KEY doesn't exist, and nobody waits for it",
}

// A reader is a client that watches a key.
type reader struct {
	Client string    `json:"client"`
	Key    string    `json:"key"`
	Since  time.Time `json:"since"`
	Newest bool      `json:"newest"`
	Waits  bool      `json:"waits"`

	InRollout bool `json:"in_rollout,omitempty"`
}

func listReaders(ctx context.Context, c cli.Call) error {
	var page struct {
		Readers []reader
		Silent  []string
	}
	if _, err := c.Gateway.FetchJSON(ctx, client.Request{Path: "/readers", Query: url.Values{"key": {c.Arg()}}},
		&page); err != nil {
		return err
	}
	if len(page.Readers) == 0 && len(page.Silent) == 0 {
		if missing := isMissing(ctx, c); missing && c.Gateway.LeftOut() != "" {
			return cli.AllInConsul(c.Gateway.LeftOut())
		} else if missing {
			return c.NoSuchKey(fmt.Errorf("there is no key %s, and nobody waits for it%s%s", output.Printable(c.Arg()),
				c.LeadingSlashAdvice(), c.FolderAdvice()))
		}
		c.Inform("nobody waits for changes of %s", output.Printable(c.Arg()))
	}
	if err := printReaders(ctx, c, page.Readers); err != nil || len(page.Silent) == 0 {
		return err
	}
	return fmt.Errorf("the clients of some gateways are missing: %s",
		output.Line(strings.Join(page.Silent, ", ")))
}

func printReaders(ctx context.Context, c cli.Call, readers []reader) error {
	if c.JSON || len(readers) == 0 {
		return cli.PrintEach(c, readers)
	}
	table := output.NewTable(ctx, c.Out, "CLIENT\tWATCHES\tTIME\tSTATE\n")
	for _, r := range readers {
		value := "has the newest value"
		switch {
		case !r.Newest && r.InRollout:
			value = "has the value of a rollout"
		case !r.Newest && r.Waits:
			value = "is about to get a new value"
		case !r.Newest:
			value = "has an older value, and hasn't asked again"
		}
		if _, err := fmt.Fprintf(table, "%s\t%s\tfor %s\t%s\n", r.Client, output.Printable(r.Key),
			strings.ToLower(units.HumanDuration(time.Since(r.Since))), value); err != nil {
			return err
		}
	}
	return table.Flush()
}

// isMissing reports whether the argument is certain to be neither a key nor a folder with keys.
func isMissing(ctx context.Context, c cli.Call) bool {
	line, err := keyspace.FirstExported(ctx, c)
	if line == nil {
		return err == nil
	}
	first, err := keyfile.ParseLine(line)
	return err == nil && first.Key != c.Arg() && !strings.HasSuffix(c.Arg(), "/")
}
