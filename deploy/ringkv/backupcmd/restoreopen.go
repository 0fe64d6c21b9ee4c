package backupcmd

import (
	"context"
	"flag"
	"fmt"
	"slices"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/gateway/program/settings"
)

// This file opens a rebuilt cluster, which serves only the restore until then.

// errStaysClosed returns the error of a restore that hasn't opened its cluster.
func errStaysClosed(why string) error {
	return fmt.Errorf("the cluster stays closed to clients, since %s. To let them in with the keys that it has now, run "+
		"ringkv restore -open", why)
}

// openIfComplete opens a closed cluster if it now has the backup's keys, and no others. i has the counts of the restore,
// and isWhole says that no step of it has failed or skipped a key for another reason than its owner.
func (p *restorePlan) openIfComplete(ctx context.Context, i *importer, isWhole bool) error {
	switch {
	case p.DryRun || !p.Gateway.HasFoundClosed():
		return nil
	case p.run.only != "":
		p.Hint("%v", errStaysClosed("only a restore without -only opens it"))
		return nil
	case !isWhole:
		return errStaysClosed("the restore is incomplete")
	case len(p.backup.Excluded) > 0:
		return errStaysClosed("the excluded folders are missing: restore them with -only")
	case p.staying > 0:
		return errStaysClosed("it has keys that aren't in the backup: restore again with -replace -delete")
	}
	// Consul serves the skipped keys that it owns. Those of an unknown owner would be missing once that is decided.
	if i.consul.N > 0 {
		table, err := keyspace.ReadOwnerTable(ctx, p.Gateway)
		if err != nil {
			return errStaysClosed(fmt.Sprintf("the owners of the skipped keys can't be read: %v", err))
		}
		for folder, owner := range table.Owners() {
			if owner.In == keyspace.InUnknown && p.then.Of(folder).In != keyspace.InConsul {
				return errStaysClosed("keys whose owner is unknown are missing")
			}
		}
	}
	if err := p.Gateway.Open(ctx); err != nil {
		return fmt.Errorf("all keys are restored, but the cluster may still be closed to clients: %w. Run ringkv restore -open", err)
	}
	p.Inform("the cluster is open to clients now")
	return nil
}

// openAsItIs is restore -open.
func openAsItIs(ctx context.Context, c cli.Call, flags *cli.Flags) error {
	hasOthers := len(c.Args) > 0
	flags.Visit(func(f *flag.Flag) {
		hasOthers = hasOthers || !slices.Contains([]string{"open", "gateway", "json", "q", "m", "yes"}, f.Name)
	})
	if hasOthers {
		return &settings.UsageError{Problem: "-open restores nothing, so it takes no PLACE and no flag of a restore. A " +
			"complete restore opens the cluster by itself"}
	}
	if err := c.Gateway.CheckIsGateway(ctx); err != nil {
		return err
	}
	// Unlike the status, a request for a key fails until the gateway knows its cluster.
	c.Gateway.JoinRestore()
	table, err := keyspace.ReadOwnerTable(ctx, c.Gateway)
	wasClosed := c.Gateway.HasFoundClosed()
	isDenied := client.FailureOf(err).Name == "forbidden" // a gateway checks the token only once it has admitted the request
	if err != nil && !isDenied && !wasClosed {
		return err
	}
	summary := "The cluster is open already."
	if wasClosed {
		if err := c.Gateway.Open(ctx); err != nil {
			return err
		}
		summary = "The cluster is open to clients now, with the keys that it has."
	}
	if table.Owners().HasUnknown() {
		c.Hint("requests for folders whose owner is unknown still fail: see ringkv folders")
	}
	if c.JSON {
		return c.PrintJSON(map[string]bool{"was_closed": wasClosed})
	}
	return c.PrintSummary("%s", summary)
}
