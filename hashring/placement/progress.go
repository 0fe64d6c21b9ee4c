package placement

// A Progress is how far a node has come with what the placement gives it. It is what /move answers.
type Progress struct {
	Generation uint64 `json:"generation"`       // generation of the node's placement
	Owned      int    `json:"slots_owned"`      // slots that it should hold a copy of
	Unsettled  int    `json:"slots_unsettled"`  // owned slots that are not in sync yet
	Oldest     uint64 `json:"oldest_unsettled"` // epoch that it catches up with; else Generation
	Fetched    int64  `json:"bytes_fetched"`    // bytes copied from others since its start
	// Prefilled is the work that has been done on the unsettled slots, in slots. A prefill copies a part of each.
	Prefilled int `json:"slots_prefilled,omitempty"`
	// Resumed is the part of Prefilled that the node found on its disk, as after a restart.
	Resumed int `json:"slots_resumed,omitempty"`
	// Promised is the highest epoch that any slot has promised. It is Generation+1 if a slot has
	// promised what the placement rules out: a generation that Consul lost, and that was written
	// once more. Such a slot stands still until there is a placement above Promised.
	Promised uint64 `json:"promised"`
	// Silent lists some nodes of the placement that give this node no answer, first those that
	// Consul calls passing.
	Silent []string `json:"silent,omitempty"`
	// CopiesPast says that other nodes may have more history of its slots: backfill is not done.
	CopiesPast bool `json:"history_copying,omitempty"`
	// OutOfSync is the reason for which the node fails /in-sync. Only /move has it.
	OutOfSync string `json:"out_of_sync,omitempty"`
	// Stopping is the node's place in the queue of nodes that wait to stop, the lowest first. It is 0 if the node stays.
	Stopping int64 `json:"stopping,omitempty"`
}

// MaxSilent is how many nodes Silent has at most. If there are more, a node is cut off itself.
const MaxSilent = 8

// CaughtUp reports whether the node holds everything that d gives it. An answer about a later
// generation doesn't count: the node may have lost a slot since to a node that hasn't caught up.
func (p Progress) CaughtUp(d *Document) bool {
	return p.Generation == d.Generation && p.Unsettled == 0
}
