package consulkv

import (
	"cmp"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"ringkv/gateway/handlers/consulapi"
)

// This file serves clients that keep the first index of an empty list. Spring Cloud Consul does: it waits for one
// folder after another, and ignores the index of a 404. Consul answers such a query at once, since the index of an
// empty list grows with every write of any key. So Spring spends its time on the folder that exists.
//
// ringkv has no such counter. Instead, the first index of an empty list says when it was given out:
//
//	the client sends              it waits           and gets, if the list is still empty
//	no index                      not at all         a first index, with the time
//	a first index, promptly       as long as asked   stillEmpty
//	a first index, late, or 1     briefly            stillEmpty
//	stillEmpty                    as long as asked   stillEmpty
//
// All these indexes are odd, and so mean "no keys" to every gateway: a key ends each of the waits.

const (
	// First indexes count the seconds from firstEmpty, in steps of two, and wrap around after half a year.
	firstEmpty   = FirstIndex + 3
	emptySeconds = 1 << 24
	stillEmpty   = firstEmpty + 2*emptySeconds
	// promptSeconds is the age up to which a first index is prompt. It also allows for the clock of another gateway.
	promptSeconds = 5

	// briefWait is the wait of a late query. Spring sees a change later by that much for each absent folder.
	briefWait = 100 * time.Millisecond
	// A host whose late queries go on for maxBriefPolling, without a gap of pollingGap, has no folder to wait for. Its
	// queries then take ForeignPause each.
	maxBriefPolling = 5 * time.Second
	pollingGap      = 3 * time.Second
)

func firstEmptyIndex(now time.Time) uint64 { return firstEmpty + 2*(uint64(now.Unix())%emptySeconds) }

// isLate reports whether a first index was given out more than promptSeconds from now.
func isLate(index uint64, now time.Time) bool {
	age := (firstEmptyIndex(now) - index) / 2 % emptySeconds
	return promptSeconds < age && age < emptySeconds-promptSeconds
}

// planEmptyList sets the index that a list gets if it is empty, and shortens the wait of a late query. Call the result
// after the response.
func (s *server) planEmptyList(w http.ResponseWriter, r *http.Request, q *query) (answered func()) {
	if !q.prefix || r.Method != http.MethodGet || s.readOnly != "" { // no change in the past can be seen late
		return func() {}
	}
	now := s.router.Now()
	if q.index == 0 {
		q.emptyIndex = firstEmptyIndex(now)
		return func() {}
	}
	// The index 1 is that of an absent key, which Spring sends for a list if it keeps its settings in files.
	isOfAbsentKey := q.index == 1
	inFirstRange := firstEmpty <= q.index|1 && q.index < stillEmpty
	if isOfAbsentKey || inFirstRange { // also after a deletion, whose index must not pass for a first one
		q.emptyIndex = stillEmpty
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	if isOfAbsentKey || (inFirstRange && q.index%2 == 1 && isLate(q.index, now)) {
		q.wait = min(q.wait, s.pollers.nextWait(host))
	}
	return func() {
		index, err := strconv.ParseUint(w.Header().Get(consulapi.IndexHeader), 10, 64)
		if hasKeys := err == nil && index%2 == 0; hasKeys {
			s.pollers.forget(host)
		}
	}
}

// indexOfEmptyList returns the index of a response without keys.
func (q *query) indexOfEmptyList() uint64 { return cmp.Or(q.emptyIndex, q.index|1) }

// A poller is a host that has sent only late queries from first to last.
type poller struct {
	host        uint64 // a hash of its address
	first, last time.Time
}

// pollers has the latest pollers, by their hashes. One may displace another, which then begins anew.
type pollers struct {
	mu     sync.Mutex
	byHash [1024]poller
}

// nextWait records a late query of host, and returns how long it waits.
func (p *pollers) nextWait(host string) time.Duration {
	hash, now := xxhash.Sum64String(host), time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	entry := &p.byHash[hash%uint64(len(p.byHash))]
	if entry.host != hash || now.Sub(entry.last) >= pollingGap {
		*entry = poller{host: hash, first: now}
	}
	entry.last = now
	if now.Sub(entry.first) >= maxBriefPolling {
		return consulapi.ForeignPause
	}
	return briefWait
}

// forget records that host has waited for a folder with keys.
func (p *pollers) forget(host string) {
	hash := xxhash.Sum64String(host)
	p.mu.Lock()
	defer p.mu.Unlock()
	if entry := &p.byHash[hash%uint64(len(p.byHash))]; entry.host == hash {
		*entry = poller{}
	}
}
