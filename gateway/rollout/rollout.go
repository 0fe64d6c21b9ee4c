// Package rollout has the requests and responses of /rollouts/, which gateways and ringkv share. A rollout shows a
// planned change of a folder to a growing number of machines, and changes no key:
//
//	POST   /rollouts/app/         stores a Plan, which no machine sees yet
//	PUT    /rollouts/app/?id=ID   stores the Progress, and renews the lease
//	DELETE /rollouts/app/         ends the rollout
//	GET    /rollouts              lists the Status of each running rollout
//
// gateway/internal/staging serves the routes, and ringkv apply -rollout drives them.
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

	// Silent is only in the response to a PUT. It has the positions in Plan.Machines of the machines that haven't read
	// the folder since the rollout began, since they were reached, or since their hold ended.
	Silent []int `json:"silent,omitempty"`
}
