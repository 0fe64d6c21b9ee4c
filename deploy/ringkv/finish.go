package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"net/url"

	"ringkv/deploy/internal/client"
)

var finishCommand = command{
	name: "finish", args: "[FOLDER]", writes: true,
	about: "deletes the old copies that ringkv adopt has left of FOLDER in Consul",
	json:  "print the result as a JSON object, and the plan on standard error",
	more: `
  ringkv finish app/
  ringkv finish -all

Run it when no client uses Consul's KV directly any more: such a client would find its keys
gone, and its locks free. It changes no key in ringkv, and ringkv release still works.
Consul keeps the folders that aren't adopted, ringkv/, the keys of -consul-keys, and those
that adopt -no-copy has left behind. The plan is printed first, and needs confirmation.
With ACLs, this needs an operator's token that may write the folder.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		all := flags.Bool("all", false, "finish all adopted folders; takes no FOLDER")
		ask := yesFlag(flags)
		dryRun := flags.Bool("dry-run", false, "only print the plan")
		includeWritten := flags.Bool("include-written", false, "also delete the keys that a client has written in "+
			"Consul since the adoption. ringkv never had those values")
		return func(ctx context.Context, c call) error {
			if err := c.checkFolderOrAll("finish", *all); err != nil {
				return err
			}
			query := url.Values{"folder": {c.arg()}}
			if *includeWritten {
				query.Set("include-written", "")
			}
			return finishFolder(ctx, c, query, *dryRun, ask)
		}
	},
}

// A finishResult says what a gateway has deleted in Consul, or would delete.
type finishResult struct {
	Deletes, Stays int
	lostWrites
	replication
	answer json.RawMessage
}

func requestFinish(ctx context.Context, c call, query url.Values) (result finishResult, err error) {
	request := client.Request{Method: http.MethodPost, Path: "/folders/finish", Query: query}
	result.answer, err = c.gateway.FetchJSON(ctx, request, &result)
	return result, err
}

func finishFolder(ctx context.Context, c call, query url.Values, dryRun bool, ask askFunc) error {
	c.gateway.SetHeaderTimeout(0) // the deletion takes as long as the folder is large
	folder := printable(cmp.Or(c.arg(), "*"))
	if dryRun {
		c.quiet = false // the plan is the result
	}
	inform("looking for old copies of %s in Consul, through the gateway %s", folder, c.gateway)
	query.Set("plan", "")
	plan, err := requestFinish(ctx, c, query)
	if err != nil {
		return err
	}
	if plan.Count > 0 {
		hint("these keys were written in Consul after the adoption, and ringkv never had those values:")
		hintKeys(plan.Names, plan.Count)
	}
	if plan.Count > 0 && !query.Has("include-written") {
		return errors.New("nothing was deleted, since a client may still use Consul: point that client at a gateway, " +
			"copy the values that you need, and add -include-written")
	}
	if len(plan.Datacenters) > 0 {
		hint("consul-replicate has copied keys of this folder in %s. If it still talks to a Consul agent, the deletion "+
			"erases its copy, too: first stop it, or point it at a gateway with -datacenters", plan.where())
	}
	if err := c.printFolderPlan(plan.describe(folder), plan.Count > 0); err != nil {
		return err
	}
	isDone := dryRun || plan.Deletes == 0
	if isDone && c.json {
		return c.printJSON(plan.answer)
	} else if isDone {
		return nil
	}
	if err := ask(ctx, "Delete "+count(plan.Deletes, "key")+" in Consul? [y/N] "); err != nil {
		return fmt.Errorf("nothing was deleted: %w", err)
	}
	query.Del("plan")
	result, err := requestFinish(ctx, c, query)
	if err != nil {
		return fmt.Errorf("%w. Consul may still have old copies of %s: run this command again", err, folder)
	}
	if c.json {
		return c.printJSON(result.answer)
	}
	return c.printSummary("%s deleted in Consul.", count(result.Deletes, "key"))
}

// describe returns the plan as a line.
func (r finishResult) describe(folder string) string {
	line := fmt.Sprintf("%s to delete in Consul.", count(r.Deletes, "key"))
	if r.Deletes == 0 {
		line = fmt.Sprintf("Consul has no old copies in %s.", folder)
	}
	if r.Stays > 0 {
		line += fmt.Sprintf(" It keeps %s that ringkv hasn't taken over.", count(r.Stays, "key"))
	}
	return line + "\n"
}
