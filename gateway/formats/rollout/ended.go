package rollout

import (
	"cmp"
	"fmt"
	"time"
)

// An Outcome says how a rollout has ended.
type Outcome string

// These are the outcomes.
const (
	Passed     Outcome = "passed"      // all waves have passed. History has the change, unless its transaction failed
	RolledBack Outcome = "rolled_back" // its driver has ended it, as after a failed check or Ctrl-C
	Aborted    Outcome = "aborted"     // another request has ended it
	Lapsed     Outcome = "lapsed"      // its driver hasn't renewed the lease
)

// Ended describes a past rollout, in the response to GET /ended-rollouts.
type Ended struct {
	ID       string `json:"id"`
	Folder   string `json:"folder"`
	Service  string `json:"service"`
	Machines int    `json:"machines"`
	Reached  int    `json:"reached"`
	// Keys has those of the first planned keys that the client may read, and KeyCount is the number of all.
	Keys     []string `json:"keys,omitempty"`
	KeyCount int      `json:"key_count"`

	Began   time.Time `json:"began"`
	BegunBy Actor     `json:"begun_by"`

	Outcome   Outcome   `json:"outcome"`
	Ended     time.Time `json:"ended,omitzero"` // zero if it has lapsed
	AbortedBy Actor     `json:"aborted_by,omitzero"`
}

// HowItEnded returns the predicate of a sentence about the rollout. It is safe to print.
func (e Ended) HowItEnded() string {
	switch e.Outcome {
	case Passed:
		return "has passed all waves"
	case RolledBack:
		return "was rolled back by its own command"
	case Aborted:
		return "was aborted by " + e.AbortedBy.WithReason()
	}
	return fmt.Sprintf("has lapsed, since its command didn't renew it within %v", Lease)
}

// An Actor is the client that has begun or aborted a rollout. It is zero for a token that may read none of the rollout's keys.
type Actor struct {
	Client      string `json:"client"`
	Accessor    string `json:"accessor,omitempty"`
	Description string `json:"description,omitempty"`
	Reason      string `json:"reason,omitempty"`
}

// String returns the token's name and the address. It is safe to print.
func (a Actor) String() string {
	if a == (Actor{}) {
		return "a client that is shown only to readers of its keys"
	}
	if token := cmp.Or(a.Description, a.Accessor); token != "" {
		return escape(token) + ", " + escape(a.Client)
	}
	return escape(a.Client)
}

// WithReason is String, followed by the reason if there is one.
func (a Actor) WithReason() string {
	if a.Reason == "" {
		return a.String()
	}
	return fmt.Sprintf("%s for %q", a, a.Reason)
}

// escape is %q without the quotes.
func escape(text string) string {
	quoted := fmt.Sprintf("%q", text)
	return quoted[1 : len(quoted)-1]
}
