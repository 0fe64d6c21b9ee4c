package mover

import (
	"fmt"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
)

// maxNames bounds each list of keys or obstacles in a response. The counts beside the lists are complete.
const maxNames = 100

// A result is the response to POST /folders.
type result struct {
	// Already says that the requested store already owned the folder, so nothing had to move. All other fields
	// except for OldCopies are zero then.
	Already bool `json:"already"`
	Keys    int  `json:"keys"`    // the number of keys that the folder has in the old store
	Copies  int  `json:"copies"`  // the number of keys that are missing or different in the new store
	Deletes int  `json:"deletes"` // the number of keys that only the new store has
	// LeftInConsul counts Consul's keys that clients stop seeing after an adoption with -no-copy. Only a dry run
	// reports it.
	LeftInConsul int `json:"left_in_consul,omitempty"`
	revivedLocks
	// heldCopies are the locks that an adoption with -no-copy and -include-locked leaves held in Consul.
	heldCopies
	separatedLocks
	replacedInConsul
	unseenHolders
	// OldKeys says how to delete the old copies in Consul. It is set after an adoption that has copied keys.
	OldKeys *oldKeys `json:"old_keys,omitempty"`
	lostWrites
	lostDeletions
	endedLocks
	strays
	Held float64 `json:"held_seconds"` // an upper bound of how long the move has blocked requests
	// Unprotected names the clients that need a token for the folder in Consul, but won't need one after the adoption,
	// because -trust admits them without a token.
	Unprotected string `json:"unprotected,omitempty"`
	// ReplicatedIn names the datacenters in which consul-replicate has copied from or to the folder. Only the dry run of
	// an adoption reports them.
	ReplicatedIn []string `json:"consul_replicate,omitempty"`
	obstacles
	Wait float64 `json:"estimated_wait_seconds,omitempty"` // in a dry run: about how long requests will wait
	// SampledBytes is set if a dry run has read only a sample of the values. The request for the move must pass it on.
	SampledBytes int64 `json:"sampled_bytes,omitempty"`
	// Unverified is the error that has ended the search for direct writes in Consul after an adoption.
	Unverified string `json:"unverified,omitempty"`
	// OldCopies counts what an earlier release has left in ringkv of a folder that is in Consul Already. The release deletes that.
	OldCopies int `json:"old_copies,omitempty"`
	// OldCopiesError is the error that has ended the deletion of the old copies after a release.
	OldCopiesError string `json:"old_copies_error,omitempty"`
}

// add adds the writes of a later pass to r.
func (r *result) add(later result) {
	r.Copies, r.Deletes = r.Copies+later.Copies, r.Deletes+later.Deletes
	r.strays.add(later.Replaced, later.ReplacedCount)
	if later.Keys > 0 {
		r.Keys = later.Keys
	}
}

// lostWrites are the keys of adopted folders that somebody has written directly in Consul since the adoption.
type lostWrites struct {
	Names []string `json:"written_in_consul"` // at most maxNames of the keys that were written directly in Consul
	Count int      `json:"written_in_consul_count"`
}

// addIfLost adds p to w if a client has written it directly in Consul after ringkv adopted its folder.
func (w *lostWrites) addIfLost(view *ownership.View, p *consul.KVPair) {
	if view.IsLostWrite(p) {
		w.add(p.Key)
	}
}

func (w *lostWrites) add(key string) {
	w.Count++
	if w.Count <= maxNames {
		w.Names = append(w.Names, key)
	}
}

// endedLocks are the keys for which ownership.View.MayHideWrite is true, and whose value in Consul ringkv doesn't have.
type endedLocks struct {
	Ended      []string `json:"ended_locks,omitempty"` // at most maxNames keys
	EndedCount int      `json:"ended_locks_count,omitempty"`
}

func (l *endedLocks) add(key string) {
	l.EndedCount++
	if l.EndedCount <= maxNames {
		l.Ended = append(l.Ended, key)
	}
}

// obstacles are the reasons for which a move would be refused.
type obstacles struct {
	Obstacles     []string `json:"obstacles,omitempty"` // at most maxNames of the reasons to refuse the move
	ObstacleCount int      `json:"obstacle_count,omitempty"`
}

// obstacle returns err in a real move. In a dry run, it records an error that refuses the move and returns nil, so that
// the dry run goes on and finds all reasons for a refusal.
func (m *mover) obstacle(err error) error {
	if err == nil || m.obstacles == nil || httpapi.ProblemOf(err).Outcome != httpapi.Conflict {
		return err
	}
	m.obstacles.ObstacleCount++
	if m.obstacles.ObstacleCount <= maxNames {
		m.obstacles.Obstacles = append(m.obstacles.Obstacles, err.Error())
	}
	return nil
}

// refuse returns the error by which a move is refused until the operator has removed the cause.
func refuse(format string, args ...any) error {
	return httpapi.Conflict.WithDetail(fmt.Sprintf(format, args...))
}

// refuseKey is like refuse for a format whose first verb names a key. It quotes the key, and cuts a long one.
func refuseKey(format, key string, args ...any) error {
	return refuse(format, append([]any{httpapi.QuoteName(key, httpapi.LongName)}, args...)...)
}
