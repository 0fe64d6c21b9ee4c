// Package rollout has the requests and responses of /rollouts/, which gateways and ringkv share. A rollout shows a
// planned change of a folder to a growing number of machines, and changes no key:
//
//	POST   /rollouts/app/         stores a Plan, which no machine sees yet
//	PUT    /rollouts/app/?id=ID   stores the Progress, and renews the lease
//	DELETE /rollouts/app/         ends the rollout
//	GET    /rollouts              lists the Status of each running rollout
//	GET    /ended-rollouts        lists the last rollouts that have Ended
//
// gateway/handlers/canary serves the routes, and ringkv apply -rollout drives them.
package rollout

import (
	"encoding/json"
	"time"
)

// Lease is how long a rollout lasts unless its driver renews it.
const Lease = 30 * time.Second

// A Plan is the part of a rollout that never changes.
type Plan struct {
	Service  string   `json:"service"`  // the Consul service whose checks the driver judges
	Machines []string `json:"machines"` // Consul's node names, in the order in which they are reached
	Waves    []int    `json:"waves"`    // the planned number of machines in each wave, which gateways only report
	// Change is the body of the request to /apply/ that follows the last wave. It has only values and deletions.
	Change json.RawMessage `json:"change"`
	// Warnings has the names of the checks that warn at the start, by machine. Gateways only report them, in an Attempt.
	Warnings map[string][]string `json:"warnings,omitempty"`
}

// Progress says how far a rollout has come. It never goes back.
type Progress struct {
	Reached int  `json:"reached"` // how many of the plan's first machines see the change
	Held    int  `json:"held"`    // how many reached machines are past their hold, and so have to read once more
	Passed  bool `json:"passed"`  // the driver is about to commit the change, so it is too late to abort
}

// A Status describes a running rollout.
type Status struct {
	ID       string `json:"id"`
	Folder   string `json:"folder"`
	Service  string `json:"service"`
	Machines int    `json:"machines"`
	Waves    []int  `json:"waves"`
	Progress
	Began time.Time `json:"began"`

	// Keys is only in the response to a GET. It has the planned keys that the client may read.
	Keys []string `json:"keys,omitempty"`
	// ReachedMachines is only in the response to a GET with ?machines. It names the machines that have the change, in the
	// order in which they got it, as far as the client has service:read and node:read on them.
	ReachedMachines []string `json:"reached_machines,omitzero"`
	// Earlier is only in the response to a POST with ?dry-run.
	Earlier []Attempt `json:"earlier,omitempty"`

	// The rest is only in the response to a PUT, and names machines by their positions in Plan.Machines.

	// Silent has the machines with a client that hasn't read since the rollout began, since they were reached, or since
	// their hold ended. Owed has the position of a key that it has to read, where that is known.
	Silent []int       `json:"silent,omitempty"`
	Owed   map[int]int `json:"owed,omitempty"`
	// Read has the planned keys that each machine has read: since it was reached, if it was.
	Read []KeySet `json:"read,omitempty"`
}

// An Attempt is an earlier rollout of the same folder to the same service, which hasn't passed.
type Attempt struct {
	Reached  map[string][]string `json:"reached"`  // the machines that have had its change, with their Plan.Warnings
	Repeated bool                `json:"repeated"` // the new plan has all of its changes, or no others
	Time     time.Time           `json:"time"`     // when its last wave began
}
