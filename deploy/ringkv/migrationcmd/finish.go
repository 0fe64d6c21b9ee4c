package migrationcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
)

var Finish = cli.Command{
	Name: "finish", Args: "[FOLDER]", Writes: true, Reason: cli.ReasonInLogHelp,
	About: "deletes the old copies that adopt has left of FOLDER in Consul",
	JSON:  "print the result as a JSON object, and the plan on standard error",
	More: `
  ringkv finish app/
  ringkv finish -all

Run it when no client uses Consul's KV directly any more: such a client would find its keys
gone, and its locks free. It changes no key in ringkv, and ringkv release still works.
Consul keeps the folders that aren't adopted, ringkv/, and the keys that no adoption has
copied, as after adopt -no-copy. The plan is printed first, and needs confirmation.
A long run shows its progress on standard error.
With ACLs, this needs an operator's token that may write the folder.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		all := flags.Bool("all", false, "finish all adopted folders; takes no FOLDER")
		ask := flags.YesFlag()
		dryRun := new(bool)
		flags.DryRunVar(dryRun, "only print the plan")
		var accepts finishRisks
		flags.BoolVar(&accepts.written, "include-written", false, "also delete the keys that have changed in "+
			"Consul since the adoption, as far as the plan has seen them. Those values don't reach ringkv, and keys that "+
			"were deleted in Consul stay in ringkv")
		flags.BoolVar(&accepts.locked, "include-locked", false, "also delete the locks that are still held in Consul. A "+
			"standby that waits at a Consul agent then acquires its lock, and runs beside the holder in ringkv")
		flags.BoolVar(&accepts.replicated, "include-replicated", false, "delete the keys even if consul-replicate has "+
			"copied the folder. If that program still talks to a Consul agent, it erases its copy, too")
		return func(ctx context.Context, c cli.Call) error {
			if err := checkFolderOrAll(c, "finish", *all); err != nil {
				return err
			}
			return finishFolder(ctx, c, accepts, *dryRun, ask)
		}
	},
}

// finishRisks are the harms that the user accepts by flags.
type finishRisks struct{ written, locked, replicated bool }

// checkClients returns an error if a deletion could harm a client of Consul that ringkv can't see.
func (accepts finishRisks) checkClients(plan finishResult) error {
	switch {
	case plan.HeldCount > 0 && !accepts.locked:
		return errors.New("nothing was deleted, since that would free held locks in Consul: make sure that all their " +
			"standbys use a gateway, and add -include-locked")
	case len(plan.Datacenters) > 0 && plan.allDeletes() > 0 && !accepts.replicated:
		return errors.New("nothing was deleted, since consul-replicate may erase its copy: make sure that it has stopped " +
			"or uses a gateway, and add -include-replicated")
	}
	return nil
}

// A finishResult says what a gateway has deleted in Consul, or would delete.
type finishResult struct {
	Deletes, Stays int
	lostWrites
	lostDeletions
	endedLocks
	heldLocks
	WrittenIndex  uint64 `json:"written_index"`
	Outdated      []string
	OutdatedCount int `json:"outdated_count"`
	replication
	answer json.RawMessage
}

// consequences leaves out Outdated and Ended, which follow the writes of ringkv's clients. The gateway itself spares a
// lock that ends in Consul after the plan, since its index is above WrittenIndex.
func (r finishResult) consequences() []consequence {
	return []consequence{
		{"frees another held lock", r.HeldLocks, r.HeldCount},
		{"deletes another key that has changed in Consul", r.Names, r.Count},
		{"keeps another key that was deleted in Consul", r.Deleted, r.DeletedCount},
		r.replication.consequence(),
	}
}

// allDeletes returns the number of deletions with -include-written.
func (r finishResult) allDeletes() int { return r.Deletes + r.Count + r.EndedCount }

func (r finishResult) question() string {
	question := "Delete " + output.Count(r.allDeletes(), "key") + " in Consul"
	if r.HeldCount > 0 {
		question += ", and free " + output.Count(r.HeldCount, "held lock") + " there"
	}
	return question + "? [y/N] "
}

func planFinish(ctx context.Context, c cli.Call) (finishResult, error) {
	return requestFinish(ctx, c, url.Values{"folder": {c.Arg()}, "plan": {""}})
}

// recheckFinish returns an error if finish would now do more than the plan that the user has seen.
func recheckFinish(ctx context.Context, c cli.Call, shown finishResult) error {
	now, err := planFinish(ctx, c)
	if err != nil {
		return err
	}
	if err := checkListed(shown.consequences(), now.consequences()); err != nil {
		return err
	}
	if now.allDeletes() != shown.allDeletes() { // a lower number may hide an adoption behind a release
		return planChanged("deletes " + output.Count(now.allDeletes(), "key"))
	}
	return nil
}

func requestFinish(ctx context.Context, c cli.Call, query url.Values) (result finishResult, err error) {
	request := client.Request{Method: http.MethodPost, Path: "/folders/finish", Query: query}
	result.answer, _, err = fetchFolderJob(ctx, c, request, &result)
	return result, err
}

func finishFolder(ctx context.Context, c cli.Call, accepts finishRisks, dryRun bool, ask cli.AskFunc) error {
	folder := output.Printable(cmp.Or(c.Arg(), "*"))
	if dryRun {
		c.Quiet = false // the plan is the result
	}
	c.Inform("looking for old copies of %s in Consul, through the gateway %s", folder, c.Gateway)
	plan, err := planFinish(ctx, c)
	if err != nil {
		return err
	}
	c.HintKeys(plan.HeldLocks, plan.HeldCount,
		"these locks are still held in Consul. Once they are deleted there, a standby that still uses Consul takes "+
			"them at once, and two leaders run. First restart all their standbys with a gateway's address:")
	c.HintKeys(plan.Outdated, plan.OutdatedCount,
		"these keys have another value in ringkv, or none. Their old values in Consul will be gone:")
	plan.endedLocks.warn(c.Console)
	c.HintKeys(plan.Names, plan.Count, "these keys have changed in Consul since the adoption:")
	plan.lostDeletions.warn(c.Console)
	if plan.Count > 0 && !accepts.written {
		return errors.New("nothing was deleted, since a client may still use Consul: point that client at a gateway, " +
			"save the values with consul kv export at a Consul agent, and add -include-written")
	}
	if plan.DeletedCount > 0 && !accepts.written {
		return errors.New("nothing was deleted, since a client may still use Consul: point that client at a gateway, and " +
			"repeat its deletions with ringkv rm. To keep the keys in ringkv, add -include-written")
	}
	if plan.EndedCount > 0 && !accepts.written {
		return errors.New("nothing was deleted: if the holders of those locks used a gateway, or you don't need the " +
			"values, add -include-written")
	}
	if plan.Stays > 0 {
		c.Hint("Consul keeps %s that no adoption has copied, as after adopt -no-copy: "+
			`see "Deleting keys by hand" in the manual`, output.Count(plan.Stays, "key"))
	}
	if len(plan.Datacenters) > 0 {
		c.Hint("consul-replicate has copied keys of this folder in %s. If it still talks to a Consul agent, the deletion "+
			"erases its copy, too: first stop it, or point it at a gateway with -datacenters", plan.where())
	}
	included := plan.Count + plan.EndedCount
	deletes := plan.allDeletes()
	if err := printFolderPlan(c, output.Count(deletes, "key")+" to delete in Consul.\n", included > 0); err != nil {
		return err
	}
	isDone := dryRun || deletes+plan.DeletedCount == 0
	risk := accepts.checkClients(plan)
	if isDone && c.JSON {
		return errors.Join(risk, c.PrintJSON(plan.answer))
	} else if isDone || risk != nil {
		return risk
	}
	if err := c.AskAndRecheck(ctx, ask, plan.question(), func() error { return recheckFinish(ctx, c, plan) }); err != nil {
		return fmt.Errorf("nothing was deleted: %w", err)
	}
	query := url.Values{"folder": {c.Arg()}}
	if included > 0 {
		query.Set("include-written", strconv.FormatUint(plan.WrittenIndex, 10))
	}
	if plan.DeletedCount > 0 {
		query.Set("include-deleted", strconv.Itoa(plan.DeletedCount))
	}
	result, err := requestFinish(ctx, c, query)
	if err != nil {
		return fmt.Errorf("%w. The deletion in %s isn't complete, and you can run the command again", err, folder)
	}
	if c.JSON {
		return c.PrintJSON(result.answer)
	}
	return c.PrintSummary("%s deleted in Consul.", output.Count(result.Deletes, "key"))
}
