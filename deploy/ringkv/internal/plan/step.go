package plan

import (
	"cmp"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/gateway/formats/changeset"
)

// A Step is what a plan does to one key. Steps are kept on disk, so they must survive JSON.
type Step struct {
	changeset.Change
	Target   *changeset.Change `json:",omitzero"` // the key's copy
	Tag      string            `json:",omitzero"` // the ETag of the key's present value; empty if it has none
	Replaces int64             `json:",omitzero"` // the size of the values that the step replaces
	Restores int64             `json:",omitzero"` // the size of the value that the gateway takes from the history
	Skip     bool              `json:",omitzero"` // the change is needed, but not possible
	Spared   bool              `json:",omitzero"` // the key is left to its session; without Skip, that is no failure
	EndsLock bool              `json:",omitzero"` // the step deletes a key that a session holds
	NewTTL   bool              `json:",omitzero"` // the step adds or removes a TTL, and its row doesn't show that
	// RowOnly says that the plan only prints the step: the key stays, or the command writes it in another way.
	RowOnly bool `json:",omitzero"`
	// NoRow says that the plan doesn't print the step.
	NoRow bool `json:",omitzero"`
	// ByImport says that the plan's route would reject the step, so it goes to Plan.Import, and the plan isn't atomic.
	ByImport bool `json:",omitzero"`
	// ChangedLock is the key of a lock or semaphore that the step writes, except for that of EndsLock.
	ChangedLock string `json:",omitzero"`
	// Overwritten is the value that a move replaces at its Target, as the change that stores it again. A move that goes
	// key by key also has it if the Target is only a Check.
	Overwritten *changeset.Change `json:",omitzero"`
	// Deferred is for the destination of a move that is being undone. If the plan goes key by key, the step is carried
	// out only after all other steps have succeeded.
	Deferred bool `json:",omitzero"`

	batch batchState // set only while the plan is carried out

	Writes []Write `json:"-"` // only the sums of a draft need them

	Action, Reason, Values string // the columns of its row
	// Note takes the place of Values, and has no part of a value, so that it may go into a log.
	Note string `json:",omitzero"`
	// By is who wrote the key's present value, if the command has read that. Otherwise see FindAuthors.
	By client.Author `json:",omitzero"`
	// Diff has the changed lines of the value, safe to print and each with its newline. See Plan.ShowsDiffs.
	Diff string `json:",omitzero"`
}

// isTodo reports whether the plan carries the step out.
func (s *Step) isTodo() bool { return !s.Spared && !s.Skip && !s.RowOnly }

// changes returns what the gateway is asked to do, which is nothing if the key is left alone.
func (s *Step) changes() []changeset.Change {
	switch {
	case !s.isTodo():
		return nil
	case s.Target == nil:
		return []changeset.Change{s.Change}
	}
	return []changeset.Change{s.Change, *s.Target}
}

// requestSize returns at least what the step takes of the gateway's limit on new keys and values.
func (s *Step) requestSize() (bytes int64) {
	const overhead = 128 // more than a gateway counts for a key, besides its name, value and type
	for _, c := range s.changes() {
		bytes += int64(len(c.Key) + len(c.Value) + 2*len(*cmp.Or(c.Type, new(string))) + overhead)
	}
	return bytes
}
