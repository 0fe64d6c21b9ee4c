package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/mirror"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/program/settings"
)

var Promote = cli.Command{
	Name: "promote", Args: "[FOLDER]", About: "ends the mirrors in FOLDER, so that clients may write there", Writes: true,
	JSON: "print each promoted folder as a JSON object on one line",
	More: `
  ringkv promote app/
  ringkv promote -all

Use it for a failover. promote doesn't need the source, and doesn't stop the source's clients.
It prints the time up to which the copy has all writes, by the source's clock. From then on, no
mirror changes the folder, unless it is started with -replace. promote warns if someone else has
changed the copy.

If a mirror was in the middle of a large change, the folder is promoted all the same. The exit
status is then 1, and the output has the ringkv undo command that leads back to a complete
copy. It is also 1 if there is no mirror, or if one may remain that the token can't see.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		all := flags.Bool("all", false, "end all mirrors; takes no FOLDER")
		return func(ctx context.Context, c cli.Call) error {
			if err := checkMirrorFolders(c.Args, *all); err != nil {
				return &settings.UsageError{Problem: err.Error()}
			}
			return promote(ctx, c, flags)
		}
	},
}

func promote(ctx context.Context, c cli.Call, flags *cli.Flags) error {
	list, err := mirror.ListWithRetry(ctx, c.Gateway)
	if client.LacksRoute(err) {
		return fmt.Errorf("%s keeps no mirrors: name a gateway of the copy's cluster with -gateway", c.Gateway)
	} else if err != nil {
		return withTokenAdvice(err, c.Arg())
	}
	chosen := mirrorsIn(list, c.Arg())
	outer, hasOuter := mirror.Enclosing(list, c.Arg())
	switch {
	case hasOuter && !slices.ContainsFunc(chosen, isActive):
		return errPartOf(c.Arg(), outer)
	case len(chosen) == 0 && list.Filtered:
		return fmt.Errorf("there is no mirror in %s that the token may read. %s", mirror.Name(c.Arg()), tokenAdvice(c.Arg()))
	case len(chosen) == 0:
		return fmt.Errorf("there is no mirror in %s at %s: ringkv status lists the mirrors of a cluster",
			mirror.Name(c.Arg()), c.Gateway)
	}
	var errs []error // in a failover, one folder's failure must not hold up the others
	var promoted []checkpoint.Checkpoint
	for _, before := range chosen {
		last, err := mirror.Promote(ctx, c.Gateway, before)
		if err != nil {
			errs = append(errs, fmt.Errorf("promote %s: %w", mirror.Name(before.Folder), withTokenAdvice(err, before.Folder)))
			continue
		}
		promoted = append(promoted, last)
	}
	for _, last := range promoted { // a report may read the whole folder, so all are promoted first
		errs = append(errs, reportPromotion(ctx, c, flags, last, chosen[0].Promoted))
	}
	if hasOuter {
		errs = append(errs, errPartOf(c.Arg(), outer))
	}
	if list.Filtered {
		errs = append(errs, checkHiddenMirrors(c.Console, c.Arg(), chosen))
	}
	return errors.Join(errs...)
}

func isActive(c checkpoint.Checkpoint) bool { return !c.Promoted }

// mirrorsIn returns the active mirrors in a folder. If there are none, it returns the promoted ones, so that a repeated
// command tells the outcome again.
func mirrorsIn(list checkpoint.List, folder string) []checkpoint.Checkpoint {
	inFolder := slices.DeleteFunc(slices.Clone(list.Mirrors), func(c checkpoint.Checkpoint) bool {
		return !strings.HasPrefix(c.Folder, folder)
	})
	if !slices.ContainsFunc(inFolder, isActive) {
		return inFolder
	}
	return slices.DeleteFunc(inFolder, func(c checkpoint.Checkpoint) bool { return c.Promoted })
}

func errPartOf(folder string, outer checkpoint.Checkpoint) error {
	return fmt.Errorf("%s is a part of the mirror in %s, which can only be promoted as a whole: run ringkv promote %s",
		mirror.Name(folder), mirror.Name(outer.Folder), mirror.FolderOperand(outer.Folder))
}

// checkHiddenMirrors is for a token that can't see some mirrors. It returns an error if the user may have meant those too.
func checkHiddenMirrors(console *output.Console, folder string, chosen []checkpoint.Checkpoint) error {
	// Mirrors don't overlap, so an active mirror of the folder itself leaves room for others only in what it excludes.
	isOwn := chosen[0].Folder == folder
	switch {
	case isOwn && !chosen[0].Promoted && len(chosen[0].Exclude) == 0:
		return nil
	case isOwn && folder != "":
		console.Hint("the token can't see all mirrors. Any that are in subfolders of %s go on", mirror.Name(folder))
		return nil
	}
	return fmt.Errorf("the token can't see all mirrors, so some in %s may go on. Name each folder, or set "+
		"CONSUL_HTTP_TOKEN to a token that may write all keys", mirror.Name(folder))
}

// A promotion is a line of -json.
type promotion struct {
	Folder  string    `json:"folder"`
	Time    time.Time `json:"time,omitzero"`
	Partial bool      `json:"partial"`
	Undo    string    `json:"undo,omitempty"`
	// Changed says that somebody else has written to the copy since the mirror's last step.
	Changed bool `json:"changed,omitempty"`
}

// reportPromotion prints the time up to which a promoted copy is complete. It returns an error if the copy is partial.
func reportPromotion(ctx context.Context, c cli.Call, flags *cli.Flags, last checkpoint.Checkpoint, wasPromoted bool) error {
	result := promotion{Folder: last.Folder, Time: last.Time, Partial: last.Partial || last.Chain.Partial}
	promoted := mirror.Name(last.Folder) + " is promoted"
	if wasPromoted {
		promoted = mirror.Name(last.Folder) + " was already promoted"
	}
	var incomplete, printErr error
	switch {
	case last.Time.IsZero():
		incomplete = fmt.Errorf("%s, but is missing keys: its first copy never ended. Restore a backup, or copy the folder "+
			"again with ringkv mirror -replace", promoted)
	case last.Partial && len(last.Exclude) > 0: // an undo of the whole folder would take back this cluster's own writes
		incomplete = fmt.Errorf("%s in the middle of a change, so it may have a part of a transaction. For its complete "+
			"state of %s, run ringkv undo -to %s on each of its keys and subfolders before clients write. Spare those that "+
			"the mirror has excluded: %s", promoted, utcTime(last.Time), last.Undo, output.Printable(strings.Join(last.Exclude, " ")))
	case last.Partial:
		result.Undo = undoOfPartialCopy(flags, last)
		incomplete = fmt.Errorf("%s in the middle of a change, so it may have a part of a transaction. For its complete "+
			"state of %s, run this before clients write: %s", promoted, utcTime(last.Time), result.Undo)
	case last.Chain.Partial:
		incomplete = fmt.Errorf("%s, but its source was a copy in the middle of a change, so it may have a part of a "+
			"transaction. It has all writes until %s: ringkv log shows the later ones, and ringkv undo rolls them back",
			promoted, utcTime(last.Time))
	case !wasPromoted: // afterwards, changes are to be expected
		result.Changed = warnOfOtherWriters(ctx, c, last)
	}
	warnOfFlaws(c.Console, last)
	has := "has"
	if result.Changed {
		has = "had"
	}
	if c.JSON {
		printErr = c.PrintJSON(result)
	} else if incomplete == nil {
		printErr = c.PrintSummary("%s, and %s all writes until %s (%v ago).", promoted, has, utcTime(last.Time),
			mirror.AgeOf(last.Time))
	}
	return errors.Join(incomplete, output.ExplainLostOutcome(printErr))
}

// warnOfFlaws names what may be wrong with a copy although it has all writes until its time.
func warnOfFlaws(console *output.Console, last checkpoint.Checkpoint) {
	if last.DeletionRefused {
		console.Hint("the mirror in %s had stopped at %s. ringkv log shows what was deleted here, and ringkv undo restores it",
			mirror.Name(last.Folder), mirror.DescribeRefusedDeletion(last))
	}
	if mirror.MayHaveSessionKeys(last) {
		console.Hint("%s may have keys that should have ended with their session, since release 0.9 copied those, too. "+
			"Delete those of dead leaders and members with ringkv rm", mirror.Name(last.Folder))
	}
}

// comparisonTimeout bounds how long a large folder delays the end of a failover.
const comparisonTimeout = 10 * time.Second

// warnOfOtherWriters reports whether the copy differs from what the mirror has left. That is no failure: in a real
// failover, clients may turn to the copy before it is promoted.
func warnOfOtherWriters(ctx context.Context, c cli.Call, last checkpoint.Checkpoint) bool {
	ctx, cancel := context.WithTimeout(ctx, comparisonTimeout)
	defer cancel()
	isIntact, err := mirror.IsIntact(ctx, c.Gateway, last)
	advice := "ringkv log shows who has written there"
	if err != nil {
		c.Hint("%s wasn't checked for the writes of others (%v): %s", mirror.Name(last.Folder), err, advice)
		return false
	}
	if !isIntact {
		c.Hint("somebody else has changed or deleted keys in %s since the mirror has stored them: %s", mirror.Name(last.Folder),
			advice)
	}
	return !isIntact
}

func undoOfPartialCopy(flags *cli.Flags, last checkpoint.Checkpoint) string {
	return output.ShellWords(flags.NextCommand("undo")) + " -to " + last.Undo.String() + " " + mirror.FolderOperand(last.Folder)
}

func tokenAdvice(folder string) string {
	return "Set CONSUL_HTTP_TOKEN to a valid token that may write " + mirror.Name(folder) + ", such as the mirror's own. " +
		"While Consul's primary datacenter is down, a token works only if it is local, replicated or cached"
}

func withTokenAdvice(err error, folder string) error {
	if client.IsForbidden(err) {
		return fmt.Errorf("%w. %s", err, tokenAdvice(folder))
	}
	return err
}

// utcTime prints a time with its date and zone, since it is compared with the logs of another datacenter.
func utcTime(t time.Time) string { return t.UTC().Format(time.DateTime) + " UTC" }
