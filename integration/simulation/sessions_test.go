package simulation

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	api "github.com/hashicorp/consul/api"

	"ringkv/integration/harness/oracle"
)

// This file has Consul's sessions. They are part of its catalog, so a snapshot ends some and restores
// others. Programs reach them with Consul's own client, whose requests agent.RoundTrip answers.

// createSession returns the ID of a new session. Users reach Consul whatever is wrong with it.
func (c *consul) createSession(deletes bool, delay time.Duration) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	id := fmt.Sprintf("%08d-0000-0000-0000-000000000000", len(c.sessions))
	c.sessions[id] = oracle.Session{Delete: deletes, Delay: delay, Ended: oracle.Never}
	c.w.trace.note("consul", "session %.8s begins, deletes: %v, delay: %v", id, deletes, delay)
	c.changeLocked(func(next *catalog) {
		next.sessions, next.sessionsAt = append(slices.Clone(next.sessions), id), next.index
	})
	return id
}

// endSessions ends those of the sessions that live.
func (c *consul) endSessions(ids ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	left := slices.DeleteFunc(slices.Clone(c.now.sessions),
		func(id string) bool { return slices.Contains(ids, id) })
	if len(left) < len(c.now.sessions) {
		c.changeLocked(func(next *catalog) { next.sessions, next.sessionsAt = left, next.index })
	}
}

// noteSessionsLocked notes for the judge which sessions end or come back with the next catalog.
func (c *consul) noteSessionsLocked(next *catalog) {
	for _, id := range slices.Concat(c.now.sessions, next.sessions) {
		s := c.sessions[id]
		switch lives := slices.Contains(next.sessions, id); {
		case lives && s.Ended != oracle.Never:
			s.Restored = true
		case !lives && s.Ended == oracle.Never:
			s.Ended = c.w.history.Now()
			c.w.trace.note("consul", "session %.8s ends", id)
		}
		c.sessions[id] = s
	}
}

func (c *consul) livingSessions() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now.sessions
}

func (c *consul) allSessions() oracle.Sessions {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.sessions)
}

// hideSessions takes from all programs the permission to read sessions, for a while.
func hideSessions(w *world, rng *rand.Rand) {
	set := func(hidden bool) {
		w.trace.note("consul", "hides sessions: %v", hidden)
		c := w.consul
		c.mu.Lock()
		defer c.mu.Unlock()
		c.hidesSessions = hidden
		c.changeLocked(func(next *catalog) { next.sessionsAt = next.index })
	}
	set(true)
	w.last(rng)
	set(false)
}

// serveSessions answers /v1/session/. Only a consistent read and a renewal get the newest catalog.
func (cl *client) serveSessions(r *http.Request) (*http.Response, error) {
	verb, id, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/v1/session/"), "/")
	// Each session is a subject of its own: a node looks up several at once, in any order.
	seen, err := cl.read(r, theSessions, id, verb == "renew" || r.URL.Query().Has("consistent"))
	if err != nil {
		return nil, err
	}
	answer := newAnswer(seen.sessionsAt)
	status, entries := cl.c.answerSessions(seen, verb, id)
	answer.WriteHeader(status)
	err = json.NewEncoder(answer).Encode(entries)
	return answer.Result(), err
}

// answerSessions answers info, list or renew from a catalog. Like Consul, it leaves out hidden sessions
// without a sign, and only a renewal tells them from those that have ended.
func (c *consul) answerSessions(seen *catalog, verb, id string) (status int, _ []api.SessionEntry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	entries := []api.SessionEntry{}
	for _, living := range seen.sessions {
		if verb != "list" && living != id {
			continue
		}
		e := api.SessionEntry{ID: living, LockDelay: c.sessions[living].Delay,
			Behavior: api.SessionBehaviorRelease}
		if c.sessions[living].Delete {
			e.Behavior = api.SessionBehaviorDelete
		}
		entries = append(entries, e)
	}
	switch {
	case verb == "renew" && len(entries) == 0:
		return http.StatusNotFound, nil
	case verb == "renew" && c.hidesSessions:
		return http.StatusForbidden, nil
	case c.hidesSessions:
		return http.StatusOK, entries[:0]
	}
	return http.StatusOK, entries
}
