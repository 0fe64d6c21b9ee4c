package consulkv

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"ringkv/gateway/handlers/consulapi"
)

// This file keeps a blocking query from becoming a busy loop. Consul waits for any index that isn't below its own, and
// ringkv only for the one that it has given out. So a client that makes up its index, or takes it from another key,
// gets the same answer at once, again and again. One such request looks like that of a client which has missed a change,
// so only the repetition tells.

const (
	// maxGap is how soon after an answer the next request of a streak arrives. Clients that have missed a change
	// because they were at work come back with longer gaps.
	maxGap = 100 * time.Millisecond
	// A streak is taken for a busy loop once it has minRepeats and has lasted for minStreak. Clients on one machine
	// that have all just missed the same change are through before that, as a rule.
	minRepeats = 4
	minStreak  = 20 * time.Millisecond
	// driftBits are the low bits of an index that don't tell queries apart, since a client may add one each time.
	driftBits = 10
)

// A streak is a series of equal answers that one host has got for one query without waiting.
type streak struct {
	query       uint64 // a hash of the host, of what it reads, and of its index
	state       uint64 // see stateOf
	repeats     int
	first, last time.Time
}

// streaks has the latest streaks, by their hashes. One may displace another, which then begins anew.
type streaks struct {
	mu     sync.Mutex
	byHash [1024]streak
}

// stateOf returns the part of an index that stands for the content, and doesn't depend on the client's last index.
func stateOf(index uint64) uint64 {
	switch {
	case index%2 == 1: // no value
		return 1
	case index < endOfLists:
		return index & (FirstIndex - 1)
	}
	return index
}

// throttle delays a blocking query that seems to be part of a busy loop, for as long as that has lasted, up to
// ForeignPause. So a client that is only late is at most twice as late. Call the result after the response.
func (s *streaks) throttle(w http.ResponseWriter, r *http.Request, q *query) (answered func()) {
	if r.Method != http.MethodGet || q.index <= 1 { // Consul answers those at once, too
		return func() {}
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	hash := xxhash.Sum64String(fmt.Sprint(host, " ", q.key, q.Has("recurse"), q.Has("keys"), q.separator(),
		" ", q.index>>driftBits))
	entry := &s.byHash[hash%uint64(len(s.byHash))]
	s.mu.Lock()
	before := *entry
	s.mu.Unlock()
	goesOn := before.query == hash && time.Since(before.last) < maxGap
	if lasted := before.last.Sub(before.first); goesOn && before.state != stateOf(q.index) &&
		before.repeats >= minRepeats && lasted >= minStreak {
		q.pause(r, min(lasted, consulapi.ForeignPause))
	}
	began := time.Now()
	return func() {
		index, _ := strconv.ParseUint(w.Header().Get("X-Consul-Index"), 10, 64)
		if index < FirstIndex { // an error, or an answer of Consul
			return
		}
		now := time.Now()
		s.mu.Lock()
		defer s.mu.Unlock()
		switch {
		case !goesOn || entry.query != hash || entry.state != stateOf(index) ||
			index == q.index || now.Sub(began) >= consulapi.ForeignPause:
			*entry = streak{query: hash, state: stateOf(index), first: now, last: now}
		case !began.Before(entry.first): // not one of those that the change has woken
			entry.repeats, entry.last = entry.repeats+1, now
		}
	}
}

// pause lets a part of the client's wait pass.
func (q *query) pause(r *http.Request, d time.Duration) {
	rest := q.wait - d
	q.wait = min(q.wait, d)
	q.waitFor(r, func(ctx context.Context) { <-ctx.Done() })
	q.wait = max(rest, 0)
}
