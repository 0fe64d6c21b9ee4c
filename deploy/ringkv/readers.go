package main

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/docker/go-units"
)

var readersCommand = command{
	name: "readers", args: "KEY", run: listReaders,
	about: "lists the clients that wait for changes of KEY, or of a folder with it",
	more: `
Each line has the client's address, what it waits for, since when, and whether
it has the newest value. Clients that were answered within the last minute, and
haven't asked again, are listed as well.`,
}

func listReaders(ctx context.Context, c call) error {
	var page struct {
		Readers []struct {
			Client, Key   string
			Since         time.Time
			Newest, Waits bool
		}
		Silent []string
	}
	if _, err := c.gateway.get(ctx, request{path: "/readers", query: url.Values{"key": {c.arg()}}},
		&page); err != nil {
		return err
	}
	if len(page.Readers) == 0 && len(page.Silent) == 0 {
		if c.isMissing(ctx) {
			return fmt.Errorf("there is no key %s, and nobody waits for it%s%s", shown(c.arg()),
				c.leadingSlash(), c.slash())
		}
		hint("nobody waits for changes of %s", shown(c.arg()))
	}
	table := tabwriter.NewWriter(c.out, 0, 0, 2, ' ', 0)
	for _, r := range page.Readers {
		value := "has the newest value"
		switch {
		case !r.Newest && r.Waits:
			value = "is about to get a new value"
		case !r.Newest:
			value = "has an older value, and hasn't asked again"
		}
		if _, err := fmt.Fprintf(table, "%s\t%s\tfor %s\t%s\n", r.Client, shown(r.Key),
			strings.ToLower(units.HumanDuration(time.Since(r.Since))), value); err != nil {
			return err
		}
	}
	if err := table.Flush(); err != nil || len(page.Silent) == 0 {
		return err
	}
	return fmt.Errorf("the clients of some gateways are missing: %s",
		strings.Join(page.Silent, ", "))
}
