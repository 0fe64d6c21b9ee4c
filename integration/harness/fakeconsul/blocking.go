package fakeconsul

import (
	"context"
	"net/http"
	"strconv"
	"time"
)

const (
	defaultWait = 5 * time.Minute
	maxWait     = 10 * time.Minute
)

// stopped is the response of an agent that has stopped. A real one would close the connection.
var stopped = failure(http.StatusInternalServerError, "the agent has stopped")

// A signal wakes the blocking queries on one kind of data. Consul.mu guards it.
type signal chan struct{}

func (s *signal) broadcast() {
	close(*s)
	*s = make(signal)
}

// block serves a blocking query. It calls read after each change, until the index of the response exceeds ?index or
// ?wait has passed. The caller holds c.mu, which block unlocks while it waits.
//
// The index of a response that has found nothing also grows with unrelated writes. That doesn't end the wait.
func (c *Consul) block(r *request, changed *signal, read func() (resp response, found bool)) response {
	wait, err := time.ParseDuration(r.query.Get("wait"))
	if err != nil && r.query.Get("wait") != "" {
		return failure(http.StatusBadRequest, "Invalid wait time")
	} else if wait <= 0 {
		wait = defaultWait
	}
	after, err := strconv.ParseUint(r.query.Get("index"), 10, 64)
	if err != nil && r.query.Get("index") != "" {
		return failure(http.StatusBadRequest, "Invalid index")
	}
	if r.query.Has("stale") && r.query.Has("consistent") {
		return failure(http.StatusBadRequest, "Cannot specify ?stale with ?consistent, conflicting semantics.")
	}
	ctx, cancel := context.WithTimeout(r.Context(), min(wait, maxWait))
	defer cancel()
	for began, wasMissing := c.state, false; c.state == began; {
		resp, found := read()
		resp.index = max(resp.index, 1)
		if wasMissing && !found {
			after = max(after, resp.index)
		}
		if resp.index > after || ctx.Err() != nil {
			return resp
		}
		wasMissing = !found
		next := *changed
		c.mu.Unlock()
		select {
		case <-next:
		case <-ctx.Done():
		}
		c.mu.Lock()
	}
	return stopped
}
