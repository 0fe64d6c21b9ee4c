package migrationcmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
)

// This file has the consequences of ringkv adopt and release.

// A moveResult says what a gateway has done to move a folder, or would do.
type moveResult struct {
	Already               bool
	Keys, Copies, Deletes int
	lostWrites
	lostDeletions
	endedLocks
	heldLocks
	Held                  float64 `json:"held_seconds"`
	LeftInConsul          int     `json:"left_in_consul"`
	Unprotected           string
	Obstacles             []string
	ObstacleCount         int      `json:"obstacle_count"`
	Revived               []string `json:"revived_locks"`
	RevivedCount          int      `json:"revived_locks_count"`
	Separated             []string `json:"separated_locks"`
	SeparatedCount        int      `json:"separated_locks_count"`
	ReplacedInConsul      []string `json:"replaced_in_consul"`
	ReplacedInConsulCount int      `json:"replaced_in_consul_count"`
	strays
	unseenHolders
	replication
	EstimatedWait float64 `json:"estimated_wait_seconds"` // how long requests will wait, by a plan
	// SampledBytes is set if a plan has read only a sample of the values.
	SampledBytes int64 `json:"sampled_bytes"`

	Unverified string // the error that has ended the search for direct writes in Consul after an adoption

	OldCopies      int    `json:"old_copies"`       // what an earlier release has left on the nodes
	OldCopiesError string `json:"old_copies_error"` // why this release has left some
}

// afterFailedVerification says what follows if an adoption has switched the folder, but its phaseVerify hasn't ended.
const afterFailedVerification = "ringkv folders and ringkv finish will name all keys that were written during the move " +
	"as changed in Consul, also those that were copied. ringkv finish -include-written deletes them"

// reportMissed names the direct changes in Consul that an adoption has missed, and returns an error if there are any, or may
// be. It is for the result of an adoption, not for its plan.
func (r moveResult) reportMissed(console *output.Console, folder string) error {
	console.HintKeys(r.Names, r.Count,
		"a client has written these keys directly in Consul during the move, and those values were NOT copied:")
	r.lostDeletions.warn(console)
	switch {
	case r.Unverified != "":
		return fmt.Errorf("%s has moved, but the search for keys that were written directly in Consul has failed: %s. %s",
			folder, output.Line(r.Unverified), afterFailedVerification)
	case r.Count+r.DeletedCount > 0:
		return fmt.Errorf("%s has moved, but without these changes. Point their client at a gateway, and repeat them "+
			"there: a Consul agent has the values", folder)
	}
	return nil
}

// explainFailedMove says where a folder is after the request for its move has failed in a phase.
func explainFailedMove(err error, folder, phase string) error {
	switch f := client.FailureOf(err); {
	case phase == phaseVerify:
		return fmt.Errorf("%s has moved to ringkv, but the search for keys that were written directly in Consul was "+
			"interrupted: %w. %s", folder, err, afterFailedVerification)
	case phase == phaseCleanup:
		return fmt.Errorf("%s has moved to Consul, but the deletion of its old copies in ringkv was interrupted: %w. "+
			"Run ringkv release again", folder, err)
	case f.NoEffect:
		return fmt.Errorf("%s was not moved: %w", folder, err)
	}
	return fmt.Errorf("%w. ringkv folders shows where %s is now", err, folder)
}

// warn prints the consequences of a plan that its summary doesn't show.
func (r moveResult) warn(console *output.Console, store string) {
	console.HintKeys(r.HeldLocks, r.HeldCount,
		"these locks are held in Consul, and after the move a second session can acquire them in ringkv:")
	r.strays.warn(console, "will be")
	console.HintKeys(r.ReplacedInConsul, r.ReplacedInConsulCount,
		"ringkv never had the values that Consul has in these keys. They will be replaced or deleted:")
	r.endedLocks.warn(console)
	r.unseenHolders.warn(console)
	r.replication.warn(console)
	console.HintKeys(r.Separated, r.SeparatedCount,
		"transactions use these locks with keys that will be in the other store. They fail until both are in one again:")
	console.HintKeys(r.Revived, r.RevivedCount,
		"these locks go back to the sessions that hold their copies in %s. If a session has given its lock up "+
			"since, end that session, or delete the key afterwards:", store)
	if r.Unprotected != "" {
		console.Hint("Consul's ACLs protect these keys now. Afterwards, the clients of -trust %s can read and write them "+
			"without a token. To prevent that, first start all gateways and nodes with -trust none",
			output.Printable(r.Unprotected))
	}
	if r.EstimatedWait > 1 {
		console.Inform("requests will wait for about %.1f s", r.EstimatedWait)
	}
}

// checkRisks returns an error if a plan has a harm that can't be undone, and that no flag accepts. The gateway reports the
// other such harms as obstacles.
func (r moveResult) checkRisks(toRingkv, includeLocked, replace bool) error {
	switch {
	case toRingkv && len(r.Unseen) > 0 && !includeLocked:
		return errors.New("nothing was moved, since a lock could get two holders. If you are sure that those programs " +
			"use a gateway, add -include-locked")
	case !toRingkv && r.Count > 0 && !replace:
		return errors.New("nothing was moved, since Consul keeps no history of the values that were written there: save " +
			"them with consul kv export at a Consul agent, and add -replace. If an interrupted release has copied them there, " +
			"just add -replace")
	case !toRingkv && r.EndedCount > 0 && !replace:
		return errors.New("nothing was moved, since Consul keeps no history of the values that those locks have there. If " +
			"their holders have used a gateway, add -replace")
	}
	return nil
}

// consequences leaves out the numbers of copies and deletions, which follow the writes of the folder's clients.
func (r moveResult) consequences() []consequence {
	trusted := strings.Fields(r.Unprotected)
	return []consequence{
		{"lets a second session acquire another held lock", r.HeldLocks, r.HeldCount},
		{"moves another lock whose holder no gateway has seen", r.Unseen, len(r.Unseen)},
		{"gives another lock back to a former holder", r.Revived, r.RevivedCount},
		{"separates another lock from its keys", r.Separated, r.SeparatedCount},
		{"replaces another key that was written in Consul", r.Names, r.Count},
		{"replaces another key that was left in Consul", r.ReplacedInConsul, r.ReplacedInConsulCount},
		{"replaces another key that was written in ringkv", r.Replaced, r.ReplacedCount},
		{"hides more of Consul's keys", nil, r.LeftInConsul},
		{"admits more clients without a token", trusted, len(trusted)},
		{"drops the value of another lock that has ended in Consul", r.Ended, r.EndedCount},
		r.replication.consequence(),
	}
}

// recheckMove repeats the query of a plan, and returns an error if the move would now do more than the user has seen.
func recheckMove(ctx context.Context, c cli.Call, query url.Values, shown moveResult) error {
	var now moveResult
	request := client.Request{Method: http.MethodPost, Path: "/folders", Query: query}
	if _, _, err := fetchFolderJob(ctx, c, request, &now); err != nil {
		return err
	}
	return checkListed(shown.consequences(), now.consequences())
}
