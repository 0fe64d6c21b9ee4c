package consulkv

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/httpapi"
)

// This file serves reads with ?stale. While their keys have a quorum, they are reads like any other: clients such as
// consul-template ask for ?stale by default, and would take an old value for the new one. In place of the error for a
// missed quorum, the last replicas answer, as Consul's last server does: see coordinator/staleness.go.

// rolloutWait is how long a read from last replicas waits for the table of rollouts, which may have no quorum either.
const rolloutWait = 300 * time.Millisecond

// serveStale serves a GET with ?stale. Its patience counts from the loss of the quorum.
func (s *server) serveStale(w http.ResponseWriter, r *http.Request, q *query) (err error) {
	loss, opening := s.outage.lossOf(q), r.Context()
	left := coordinator.StallTimeout(opening) - time.Since(loss.since)
	isOverdue := (loss.isOpen() && left <= 0) || s.outage.goesOn()
	if loss.isOpen() || isOverdue {
		var cancel context.CancelFunc
		opening, cancel = context.WithTimeout(coordinator.WithStallTimeout(opening, 0), rolloutWait)
		defer cancel()
	}
	closeView, err := s.openView(opening, r, q)
	if err != nil {
		return err
	}
	defer closeView()
	defer s.trackReader(w, r, q)()
	if loss.isOpen() {
		r = r.WithContext(coordinator.WithStallTimeout(r.Context(), max(left, 0)))
	}
	if q.index == 0 && isOverdue {
		if err := s.readFromLastReplicas(w, r, q, loss); !mayReadAgain(w, err) {
			return err
		}
	}
	if err = s.readKeys(w, r, q); !mayReadAgain(w, err) {
		loss.closeIfAnswered(err)
		return err
	}
	if last := s.readFromLastReplicas(w, r, q, loss); !errors.Is(last, coordinator.ErrHasQuorum) {
		return last
	}
	return err
}

// mayReadAgain reports whether a read has ended without a response, and the other kind of read may give one. If so, it
// removes the headers that the read may have set.
func mayReadAgain(w http.ResponseWriter, err error) bool {
	if (!errors.Is(err, authz.ErrQuorumUnavailable) && !errors.Is(err, coordinator.ErrHasQuorum)) || httpapi.Begun(w) {
		return false
	}
	for _, name := range []string{staleHeader, "X-Consul-NextToken", "X-Consul-Results-Filtered-By-Acls"} {
		w.Header().Del(name)
	}
	return true
}

// readFromLastReplicas serves a GET without waiting, and past the folder cache.
func (s *server) readFromLastReplicas(w http.ResponseWriter, r *http.Request, original *query, loss quorumLoss) (err error) {
	q := *original
	q.bound = new(coordinator.StalenessBound)
	if !q.prefix {
		err = s.get(w, r, &q)
	} else if err = s.checkList(w, r, &q); err == nil {
		// The same keys count for the index as in list.
		firstOnly := q.separator() != "" && (s.watcher.HasCache() || q.index == 0) && !q.seesRollout()
		err = s.newLister(r, &q, firstOnly, authz.Folder{}).stream(w)
	}
	if _, stale := q.bound.Age(); stale {
		s.outage.seen.Store(new(time.Now()))
	} else if errors.Is(err, coordinator.ErrHasQuorum) {
		s.outage.seen.Store(nil)
	} else {
		loss.closeIfAnswered(err)
	}
	return err
}

// readerFor returns the keys from which a request reads.
func (s *server) readerFor(q *query) *authz.Reader {
	reader := s.reader
	if q.seesRollout() {
		reader = q.view.Reader
	}
	if q.bound == nil {
		return reader
	}
	return reader.FromLastReplicas(q.bound)
}

// watcherFor returns the Watcher of a request. A read from last replicas uses none.
func (s *server) watcherFor(q *query) *authz.Watcher {
	if q.seesRollout() {
		return q.view.Watcher
	}
	return s.watcher
}

const staleHeader = "Ringkv-Stale"

// markStale corrects the headers of setMeta if last replicas have answered.
func (q *query) markStale(w http.ResponseWriter) {
	if age, stale := q.bound.Age(); stale {
		h := w.Header()
		h.Set("X-Consul-Knownleader", "false")
		h.Set("X-Consul-Lastcontact", strconv.FormatInt(age.Milliseconds()+1, 10)) // rounded up
		h.Set(staleHeader, "true")
	}
}
