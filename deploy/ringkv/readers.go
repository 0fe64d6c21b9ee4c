package main

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/docker/go-units"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
)

var readersCommand = command{
	name: "readers", args: "KEY", run: listReaders,
	about: "lists the clients that watch KEY, or a prefix of it",
	json:  "print each client as a JSON object on one line",
	more: `
Clients watch with blocking queries or /watch/ streams. Each line has the client's
address, the key or prefix that it watches, for how long, and whether it has the newest
value. Clients that got a response within the last minute and have sent no new query are
listed too.`,
	noMeans: "KEY doesn't exist, and nobody waits for it",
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

func listReaders(ctx context.Context, c call) error {
	var page struct {
		Readers []reader
		Silent  []string
	}
	if _, err := c.gateway.FetchJSON(ctx, client.Request{Path: "/readers", Query: url.Values{"key": {c.arg()}}},
		&page); err != nil {
		return err
	}
	if len(page.Readers) == 0 && len(page.Silent) == 0 {
		if missing := c.isMissing(ctx); missing && c.gateway.LeftOut() != "" {
			return allInConsul(c.gateway.LeftOut())
		} else if missing {
			return c.noSuchKey(fmt.Errorf("there is no key %s, and nobody waits for it%s%s", printable(c.arg()),
				c.leadingSlashAdvice(), c.folderAdvice()))
		}
		inform("nobody waits for changes of %s", printable(c.arg()))
	}
	if err := printReaders(c, page.Readers); err != nil || len(page.Silent) == 0 {
		return err
	}
	return fmt.Errorf("the clients of some gateways are missing: %s",
		output.Line(strings.Join(page.Silent, ", ")))
}

func printReaders(c call, readers []reader) error {
	if c.json || len(readers) == 0 {
		return printEach(c, readers)
	}
	table := output.NewTable(c.out, "CLIENT\tWATCHES\tTIME\tSTATE\n")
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
		if _, err := fmt.Fprintf(table, "%s\t%s\tfor %s\t%s\n", r.Client, printable(r.Key),
			strings.ToLower(units.HumanDuration(time.Since(r.Since))), value); err != nil {
			return err
		}
	}
	return table.Flush()
}
