// Package migrationcmd has the commands of a migration from Consul's KV: adopt, finish, release and folders.
package migrationcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/humantext"
)

var Adopt = moveCommand("adopt", "ringkv", "moves FOLDER from Consul's KV into ringkv, while it is in use", `
  ringkv adopt app/
  ringkv adopt -all

All gateways need the same -from-consul, and all clients of the folder have to use
gateways. A held lock moves with its holder. The old keys stay in Consul until
ringkv finish deletes them. If the move misses a write or deletion that a client has sent
directly to Consul, the folder moves, adopt names the key, and the exit status is 1.
To drop -from-consul and leave the remaining folders behind in Consul, use -no-copy -all.`)

var Release = moveCommand("release", "consul", "moves FOLDER back into Consul's KV, while it is in use", `
  ringkv release app/
  ringkv release -all

release replaces the folder in Consul. If keys were written there since ringkv adopt, or may have
been by the holder of a lock that has ended, it needs -replace.
Afterwards it deletes the folder on the nodes. If that fails, run it again.
A folder can't move if one of its keys has a TTL, or a value that is too large for Consul.
release -no-copy undoes an adopt -no-copy, while the folder is empty in ringkv.`)

var noCopyHelp = map[string]string{
	"ringkv": "switch FOLDER to ringkv without copying. Clients then see the keys that ringkv already has, even if " +
		"those are old or missing, and Consul's keys in FOLDER are ignored. The plan names the locks that this " +
		"gives back to former holders",
	"consul": "switch to Consul without copying. Clients then see the keys that Consul already has, even if those " +
		"are old. This changes only folders whose owner is unknown after the loss of a cluster, or else a FOLDER " +
		"in which ringkv has no keys",
}

var replaceHelp = map[string]string{
	"ringkv": "move FOLDER even if the move replaces or deletes keys that were written in ringkv while the folder " +
		"was in Consul",
	"consul": "move FOLDER even if the move replaces or deletes keys in Consul that no adoption has copied: " +
		"those that were written there since, or that ringkv adopt -no-copy has left",
}

func moveCommand(name, to, about, more string) cli.Command {
	return cli.Command{Name: name, Args: "[FOLDER]", About: about, Writes: true, Reason: cli.ReasonInLogHelp,
		JSON: "print the result as a JSON object, and the plan on standard error",
		More: more + `
The plan is printed first, and needs confirmation. It says how long requests will wait
during the switch, if that is over a second. A long move shows its progress on standard
error. If the move fails or is interrupted before the switch, the folder stays where it was.
With ACLs, this needs an operator's token.`,
		Prepare: func(flags *cli.Flags) cli.RunFunc {
			all := flags.Bool("all", false, "move all folders of -from-consul; takes no FOLDER")
			ask := flags.YesFlag()
			dryRun := new(bool)
			flags.DryRunVar(dryRun, "only print the plan")
			noCopy := flags.Bool("no-copy", false, noCopyHelp[to])
			split := flags.Bool("split", false, "move FOLDER even if that separates a lock from the keys that "+
				"transactions use with the lock. Those transactions fail until the lock and the keys are in one "+
				"store again")
			replace, includeLocked := flags.Bool("replace", false, replaceHelp[to]), new(bool)
			if to == "ringkv" {
				flags.BoolVar(includeLocked, "include-locked", false, "move FOLDER even if a lock may get a second "+
					"holder: because no gateway has seen its holder, or because -no-copy leaves it behind in Consul")
			}
			hold := flags.Duration("hold", 5*time.Second, "how long requests for the folder may wait during the "+
				"switch, from 1s to 5m. The wait depends on the recent writes and the held locks")
			return func(ctx context.Context, c cli.Call) error {
				if err := checkFolderOrAll(c, name, *all); err != nil {
					return err
				}
				if *hold < time.Second || *hold > 5*time.Minute {
					return &settings.UsageError{Problem: "-hold: want 1s to 5m"}
				}
				if *noCopy { // a restore may need the owner of a folder decided
					c.Gateway.JoinRestore()
				}
				query := url.Values{"folder": {c.Arg()}, "to": {to}, "hold": {hold.String()}}
				for name, set := range map[string]bool{"no-copy": *noCopy, "split": *split, "replace": *replace,
					"include-locked": *includeLocked && *noCopy} {
					if set {
						query.Set(name, "")
					}
				}
				return moveFolder(ctx, c, flags, query, *dryRun, *includeLocked, ask)
			}
		}}
}

// checkFolderOrAll returns an error unless a command has either a FOLDER or -all.
func checkFolderOrAll(c cli.Call, name string, all bool) error {
	switch {
	case all && len(c.Args) > 0:
		return &settings.UsageError{Problem: "-all means all folders: leave out FOLDER, or -all"}
	case !all && !strings.HasSuffix(c.Arg(), "/"): // an unset variable must not mean all keys
		return &settings.UsageError{Problem: "name a folder with its slash, as in ringkv " + name +
			" app/. For all keys, write ringkv " + name + " -all"}
	}
	return nil
}

// printFolderPlan prints the plan of a step of a migration. Quiet mode shows it only before a question, or if the step
// destroys values that were written in Consul.
func printFolderPlan(c cli.Call, plan string, losesWrites bool) (err error) {
	switch {
	case c.Quiet && (c.MayAsk || losesWrites):
		c.Hint("%s", strings.TrimSpace(plan))
	case c.JSON || c.Quiet:
		c.Inform("%s", strings.TrimSpace(plan))
	default:
		_, err = io.WriteString(c.Out, plan)
	}
	return err
}

// endedLocks are locks whose end in Consul may hide a write of their holder.
type endedLocks struct {
	Ended      []string `json:"ended_locks"`
	EndedCount int      `json:"ended_locks_count"`
}

func (l endedLocks) warn(console *output.Console) {
	console.HintKeys(l.Ended, l.EndedCount,
		"these locks have ended since the adoption, and ringkv doesn't have their values in Consul. That is normal "+
			"after a change of holder, but a holder that used no gateway may have written them:")
}

// heldLocks are held in Consul, and a step of a migration would let a second session acquire them.
type heldLocks struct {
	HeldLocks []string `json:"held_locks"`
	HeldCount int      `json:"held_locks_count"`
}

// lostWrites are the keys of adopted folders that were written in Consul since.
type lostWrites struct {
	Names []string `json:"written_in_consul"`
	Count int      `json:"written_in_consul_count"`
}

func (l lostWrites) lines(consequence string) (text string) {
	for _, key := range l.Names {
		text += output.Printable(key) + " was written in Consul after the switch" + consequence + "\n"
	}
	if more := l.Count - len(l.Names); more > 0 {
		text += "… and " + output.Count(more, "more key") + "\n"
	}
	return text
}

// lostDeletions are the keys of adopted folders that were deleted in Consul since, and that ringkv still has.
type lostDeletions struct {
	Deleted      []string `json:"deleted_in_consul"`
	DeletedCount int      `json:"deleted_in_consul_count"`
}

func (l lostDeletions) warn(console *output.Console) {
	console.HintKeys(l.Deleted, l.DeletedCount,
		"a client has deleted these keys directly in Consul, and ringkv still has them:")
}

// strays are the keys that were written in ringkv while Consul had their folder, and that differ from Consul's.
type strays struct {
	Replaced      []string `json:"replaced_in_ringkv"`
	ReplacedCount int      `json:"replaced_in_ringkv_count"`
}

func (s strays) warn(console *output.Console, tense string) {
	console.HintKeys(s.Replaced, s.ReplacedCount,
		"a node or gateway without -from-consul, or a request that failed, may have written %s in ringkv while "+
			"Consul had the folder. What ringkv has there %s replaced or deleted:", output.Count(s.ReplacedCount, "key"), tense)
}

func moveFolder(ctx context.Context, c cli.Call, flags *cli.Flags, query url.Values, dryRun, includeLocked bool,
	ask cli.AskFunc) error {
	var result moveResult
	var answer json.RawMessage
	var lastPhase string
	var missed error
	post := func() (err error) {
		r := client.Request{Method: http.MethodPost, Path: "/folders", Query: query}
		if !query.Has("plan") { // the plan has checked the room
			r.Header = http.Header{capacity.BulkHeader: {"true"}}
		}
		answer, lastPhase, err = fetchFolderJob(ctx, c, r, &result)
		return err
	}
	folder, store := output.Printable(cmp.Or(c.Arg(), "*")), storeName(query.Get("to"))
	toRingkv := query.Get("to") == "ringkv"
	doing := "moving"
	if dryRun {
		doing, c.Quiet = "planning to move", false // the plan is the result
	}
	c.Inform("%s %s to %s, through the gateway %s", doing, folder, store, c.Gateway)
	query.Set("plan", "")
	query.Set("obstacles", "")
	if copies := toRingkv && !query.Has("no-copy"); copies && !dryRun && !c.MayAsk { // nobody reads the plan before the copy
		query.Set("sample", "")
	}
	if err := post(); err != nil {
		return err
	}
	if query.Del("obstacles"); result.ObstacleCount > 0 {
		for _, text := range result.Obstacles {
			c.Hint("%s", output.Line(text))
		}
		if more := result.ObstacleCount - len(result.Obstacles); more > 0 {
			c.Hint("%s", humantext.AndMore("…", more))
		}
		return fmt.Errorf("%s can't move, because of %s", folder, output.Count(result.ObstacleCount, "obstacle"))
	}
	switch {
	case result.Already && result.OldCopies > 0:
		plan := fmt.Sprintf("The nodes still have old copies of %s, which this deletes.\n", output.Count(result.OldCopies, "key"))
		if err := printFolderPlan(c, plan, false); err != nil {
			return err
		}
		if dryRun {
			break
		}
		if err := ask(ctx, "Delete them? [y/N] "); err != nil {
			return fmt.Errorf("nothing was deleted: %w", err)
		}
		query.Del("plan")
		if err := post(); err != nil {
			return fmt.Errorf("%s is in Consul, but its old copies may still be on the nodes: %w", folder, err)
		}
	case result.Already:
		warnOfEmptyFolder(ctx, c, toRingkv)
	default:
		plan := fmt.Sprintf("%s%s: %d to copy, %d to delete in %s.\n", result.lines(", and will be replaced"),
			output.Count(result.Keys, "key"), result.Copies, result.Deletes, store)
		if query.Has("no-copy") {
			plan = fmt.Sprintf("Nothing is copied. The keys that %s has now become the values, however old they are.\n", store)
			if toRingkv {
				c.Hint("if the folder was released, ringkv has deleted its keys: restore them from a backup afterwards")
			}
			if result.LeftInConsul > 0 {
				c.Hint("clients of gateways will no longer see %s that Consul has there", output.Count(result.LeftInConsul, "key"))
			} else if toRingkv {
				c.Hint("Consul has no key in %s: is the name right?", folder)
			}
		} else if result.Keys+result.Deletes == 0 {
			c.Hint("neither store has a key in %s: is the name right?", folder)
		}
		if err := printFolderPlan(c, plan, result.Count > 0); err != nil {
			return err
		}
		planned, replicated := result.strays, result.replication // only the plan has the replication
		result.warn(c.Console, store)
		if !toRingkv && c.MayAsk {
			c.Hint("in Consul, these keys have no history and no content types, and ringkv backup leaves them out")
		}
		risk := result.checkRisks(toRingkv, includeLocked, query.Has("replace"))
		if dryRun && c.JSON {
			return errors.Join(risk, c.PrintJSON(answer))
		} else if dryRun || risk != nil {
			return risk
		}
		recheck := func() error { return recheckMove(ctx, c, query, result) }
		if err := c.AskAndRecheck(ctx, ask, "Move it? [y/N] ", recheck); err != nil {
			return fmt.Errorf("nothing was moved: %w", err)
		}
		query.Del("plan")
		query.Del("sample")
		if result.SampledBytes > 0 { // the move makes the checks that the plan has left out
			query.Set("sampled-bytes", strconv.FormatInt(result.SampledBytes, 10))
			query.Set("include-locked", strconv.FormatBool(includeLocked))
		}
		result = moveResult{} // no member of the plan may pass for one of the result
		if err := post(); err != nil {
			return explainFailedMove(err, folder, lastPhase)
		}
		if toRingkv {
			missed = result.reportMissed(c.Console, folder)
		}
		if result.OldCopiesError != "" {
			c.Hint("the nodes may still have old copies of %s (%s). To delete them, run ringkv release again later", folder,
				output.Line(result.OldCopiesError))
		}
		if result.ReplacedCount > planned.ReplacedCount {
			result.strays.warn(c.Console, "has been")
		}
		if toRingkv && !query.Has("no-copy") && result.Keys > 0 {
			defer adviseFinish(c.Console, flags, c.Arg(), replicated) // after the result
		}
	}
	if c.JSON {
		return errors.Join(missed, c.PrintJSON(answer))
	}
	if result.Already && query.Has("no-copy") {
		return c.PrintSummary("%s has no keys that -no-copy would give to %s.", folder, store)
	} else if result.Already {
		return c.PrintSummary("%s is in %s already.", folder, store)
	}
	return errors.Join(missed, c.PrintSummary("%s is in %s. Requests waited %.1f s.", folder, store, result.Held))
}

// warnOfEmptyFolder warns if a folder that needn't move has no keys, since a mistyped name has an owner, too.
func warnOfEmptyFolder(ctx context.Context, c cli.Call, inRingkv bool) {
	if c.Arg() == "" {
		return
	} else if found, err := c.Gateway.HasFolder(ctx, c.Arg()); found || err != nil {
		return
	}
	finding := "neither store has a key"
	if inRingkv { // Consul may have keys there, which gateways don't show
		finding = "ringkv has no key"
	}
	c.Hint("%s in %s%s", finding, output.Printable(c.Arg()), cmp.Or(c.LeadingSlashAdvice(), ": is the name right?"))
}

func storeName(in string) string { return output.Printable(strings.Replace(in, "consul", "Consul", 1)) }

var Folders = cli.Command{
	Name: "folders", Run: listFolders,
	About: "shows which folders are in Consul's KV, and which in ringkv",
	JSON:  "print the report as one JSON object, for scripts",
	More: `
A key belongs to the longest folder that contains it; * stands for all other keys. The exit
status is 1 if something needs attention: a key of an adopted folder that was written or
deleted in Consul, where gateways no longer look, a gateway with a different -from-consul, or
a folder whose owner is unknown after the loss of a cluster. It is also 1 if Consul can't be
checked. With ACLs, this needs an operator's token.`,
}

func listFolders(ctx context.Context, c cli.Call) error {
	c.Gateway.JoinRestore() // an incomplete restore refers to this report
	var report struct {
		Folders map[string]struct {
			In    string
			Since time.Time
		}
		Move *struct{ Folder, To string }
		lostWrites
		lostDeletions
		OtherGateways []string `json:"other_gateways"`
		Stray         string   `json:"written_in_ringkv"`
		ConsulError   string   `json:"consul_error"`
	}
	answer, _, err := fetchFolderJob(ctx, c, client.Request{Path: "/folders"}, &report)
	if err != nil {
		return err
	}
	rows, lost := "FOLDER\tIN\tSINCE\n", false
	for _, folder := range slices.Sorted(maps.Keys(report.Folders)) {
		f := report.Folders[folder]
		lost = lost || f.In == "unknown"
		since := "-" // the folder has always been in ringkv
		if !f.Since.IsZero() {
			since = f.Since.Local().Format(time.DateTime)
		}
		rows += output.Printable(cmp.Or(folder, "*")) + "\t" + storeName(f.In) + "\t" + since + "\n"
	}
	if m := report.Move; m != nil {
		rows += fmt.Sprintf("%s is moving to %s, or its move was interrupted\n",
			output.Printable(cmp.Or(m.Folder, "*")), storeName(m.To))
	}
	rows += report.lines("")
	for _, id := range report.OtherGateways {
		rows += "gateway " + output.Printable(id) + " has another -from-consul\n"
	}
	report.lostDeletions.warn(c.Console)
	if report.Stray != "" {
		c.Hint("ringkv has keys in a folder that is Consul's, such as %s, and no gateway shows them. A node or "+
			"gateway without -from-consul has stored them, or a move by release 0.4 that has failed. The plan of "+
			"ringkv adopt names all", output.Printable(report.Stray))
	}
	if c.JSON {
		err = c.PrintJSON(json.RawMessage(answer))
	} else {
		_, err = io.WriteString(c.Out, output.ScreenOf(c.Out).Align(rows))
	}
	switch {
	case err != nil:
		return err
	case lost:
		return errors.New("requests for the unknown folders fail, since the cluster has lost its nodes, or Consul was " +
			"restored to a snapshot from before their release. After a loss, run ringkv restore. If a folder stays " +
			"unknown, take Consul's keys, which may be old, with ringkv release -no-copy FOLDER, or ringkv's with " +
			"ringkv adopt -no-copy FOLDER. A release has deleted those, so then restore them with ringkv restore -only FOLDER")
	case report.ConsulError != "":
		return fmt.Errorf("the report is incomplete, and may be missing writes in Consul and other gateways: %s",
			output.Printable(report.ConsulError))
	case len(report.OtherGateways) > 0:
		return errors.New("clients of these gateways may use the wrong store: restart them with the " +
			"same -from-consul")
	case report.Count > 0:
		return errors.New("clients of gateways don't see these writes: point their writer at a gateway, " +
			"copy the values that you need, and delete the keys in Consul: see -include-written in ringkv finish -h")
	case report.DeletedCount > 0:
		return errors.New("clients of gateways don't see these deletions: point that client at a gateway, and repeat " +
			"them with ringkv rm. To keep the keys, see -include-written in ringkv finish -h")
	}
	return nil
}
