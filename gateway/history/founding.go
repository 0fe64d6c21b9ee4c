package history

import (
	"errors"
	"time"

	"ringkv/gateway/past"
	"ringkv/gateway/record"
)

// This file lets a log, and the read of one key, reach back before the cluster was founded, when there were no keys.
// Undo, exports and Consul's API still refuse such a time: an undo would delete all keys, and the others would give
// tools an empty copy to act on.

// foundedAfter reports whether the cluster is known to be younger than a point in time.
func (s *server) foundedAfter(at record.Version) bool {
	return s.Founded != nil && s.Founded().After(at.Time())
}

// beginsAtFounding reports whether history that is complete since a time has all that the cluster ever stored. The
// first replicas date their coverage one margin before they begin, empty. Retention, lost history and an adoption all
// move its start past the founding. A much earlier start means that nodes have brought data into the cluster.
func (s *server) beginsAtFounding(since time.Time) bool {
	founded := s.Founded()
	return !since.After(founded) && founded.Sub(since) <= 2*past.Margin(s.MaxSkew)
}

// hadNoKeys reports whether a query at a point in time has failed only because the cluster didn't exist yet.
func (s *server) hadNoKeys(at record.Version, err error) bool {
	old, ok := errors.AsType[*past.TooOld](err)
	return ok && s.foundedAfter(at) && s.beginsAtFounding(old.Since)
}
