package consulkv

import (
	"errors"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/guard"
	"ringkv/gateway/internal/staleness"
)

// This file serves reads with ?stale. While their keys have a quorum, they are reads like any other: clients such as
// consul-template ask for ?stale by default, and would take an old value for the new one. In place of the error for a
// missed quorum, the last replicas answer, as Consul's last server does: see package staleness.

// outageTTL is how long after an answer from last replicas the outage is taken to go on.
const outageTTL = time.Minute

// An outage remembers that a read has waited for a quorum in vain, so that the next ones needn't.
type outage struct{ seen atomic.Pointer[time.Time] }

func (o *outage) goesOn() bool {
	seen := o.seen.Load()
	return seen != nil && time.Since(*seen) < outageTTL
}

// readStale serves a GET with ?stale.
func (s *server) readStale(w http.ResponseWriter, r *http.Request, q *query) error {
	if q.index == 0 && s.outage.goesOn() {
		if err := s.readFromLastReplicas(w, r, q); !mayReadAgain(w, err) {
			return err
		}
	}
	err := s.readKeys(w, r, q)
	if !mayReadAgain(w, err) {
		return err
	}
	if last := s.readFromLastReplicas(w, r, q); !errors.Is(last, staleness.ErrHasQuorum) {
		return last
	}
	return err
}

// mayReadAgain reports whether a read has ended without a response, and the other kind of read may give one. If so, it
// removes the headers that the read may have set.
func mayReadAgain(w http.ResponseWriter, err error) bool {
	if !errors.Is(err, guard.ErrQuorumUnavailable) && !errors.Is(err, staleness.ErrHasQuorum) || httpapi.Begun(w) {
		return false
	}
	for _, name := range []string{staleHeader, UnorderedHeader, "X-Consul-NextToken",
		"X-Consul-Results-Filtered-By-Acls"} {
		w.Header().Del(name)
	}
	return true
}

// readFromLastReplicas serves a GET without waiting, and past the folder cache.
func (s *server) readFromLastReplicas(w http.ResponseWriter, r *http.Request, original *query) (err error) {
	q := *original
	q.bound = new(staleness.Bound)
	if !q.prefix {
		err = s.get(w, r, &q)
	} else if err = s.checkList(w, r, &q); err == nil {
		// The same keys count for the index as in list.
		firstOnly := q.separator() != "" && (s.hasCache || q.index == 0) && !q.seesRollout()
		err = s.newLister(r, &q, firstOnly, guard.Folder{}).stream(w)
	}
	if _, stale := q.bound.Age(); stale {
		s.outage.seen.Store(new(time.Now()))
	} else if errors.Is(err, staleness.ErrHasQuorum) {
		s.outage.seen.Store(nil)
	}
	return err
}

// storeFor returns the store from which a request reads.
func (s *server) storeFor(q *query) *guard.Store {
	store := s.store
	if q.seesRollout() {
		store = q.view.Store
	}
	if q.bound == nil {
		return store
	}
	return store.FromLastReplicas(q.bound)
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
