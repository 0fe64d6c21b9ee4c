package fakeconsul

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/hashicorp/consul/api"
)

const (
	minSessionTTL    = 10 * time.Second
	maxSessionTTL    = 24 * time.Hour
	defaultLockDelay = 15 * time.Second
	maxLockDelay     = time.Minute
)

// A session is in the form in which Consul sends it. Its exported fields are never modified.
type session struct {
	ID            string
	Name          string
	Node          string
	LockDelay     lockDelay
	Behavior      string
	TTL           string
	NodeChecks    []string
	ServiceChecks []struct{ ID, Namespace string }
	Checks        []string `json:",omitempty"` // the older name of NodeChecks
	raftIndexes

	ttl    time.Duration // 0 for none
	expiry alarm
}

// A lockDelay is sent in nanoseconds, and may be received as a duration such as "15s".
type lockDelay time.Duration

// UnmarshalJSON takes a delay below 1000 for seconds, as Consul does.
func (l *lockDelay) UnmarshalJSON(text []byte) error {
	var d api.ReadableDuration
	err := d.UnmarshalJSON(text)
	if d < 1000 {
		d *= api.ReadableDuration(time.Second)
	}
	*l = lockDelay(d)
	return err
}

func (s *session) checkIDs() []string {
	ids := slices.Concat(s.Checks, s.NodeChecks)
	for _, check := range s.ServiceChecks {
		ids = append(ids, check.ID)
	}
	return ids
}

func withSessionID(serve func(*request) response) func(*request) response {
	return func(r *request) response {
		if r.name == "" {
			return failure(http.StatusBadRequest, "Missing session")
		}
		return serve(r)
	}
}

func (c *Consul) createSession(r *request) response {
	s := &session{Node: nodeName, LockDelay: lockDelay(defaultLockDelay),
		NodeChecks: []string{serfCheckID}, Checks: []string{serfCheckID}}
	if len(r.body) > 0 {
		if err := json.Unmarshal(r.body, s); err != nil {
			return undecodable(err)
		}
	}
	if len(s.Checks) == 0 { // an empty list under either name removes the default check
		s.NodeChecks = []string{}
	} else if len(s.NodeChecks) == 0 || slices.Equal(s.Checks, []string{serfCheckID}) {
		s.Checks = nil
	}
	s.Behavior = cmp.Or(s.Behavior, api.SessionBehaviorRelease)
	var err error
	if s.ttl, err = time.ParseDuration(cmp.Or(s.TTL, "0")); err != nil {
		return failure(http.StatusInternalServerError, "Session TTL '%s' invalid: %v", s.TTL, err)
	} else if why := c.whyInvalid(s); why != "" {
		return failure(http.StatusInternalServerError, "%s", why)
	}
	c.sessionsMade++
	s.ID = fmt.Sprintf("%08x-5e55-4000-8000-000000000000", c.sessionsMade)
	c.sessionIndex = c.index
	s.raftIndexes = raftIndexes{c.index, c.index}
	c.sessions[s.ID] = s
	c.restartSessionTTL(s)
	c.sessionsChanged.broadcast()
	return response{value: struct{ ID string }{s.ID}}
}

// whyInvalid returns why Consul refuses to create s, or "".
func (c *Consul) whyInvalid(s *session) string {
	switch {
	case s.Node == "":
		return "Must provide Node"
	case s.Behavior != api.SessionBehaviorRelease && s.Behavior != api.SessionBehaviorDelete:
		return fmt.Sprintf("Invalid Behavior setting '%s'", s.Behavior)
	case s.ttl != 0 && (s.ttl < minSessionTTL || s.ttl > maxSessionTTL):
		return fmt.Sprintf("Invalid Session TTL '%d', must be between [%v=%v]", s.ttl, minSessionTTL, maxSessionTTL)
	case s.Node != nodeName:
		return "apply failed: Missing node registration"
	}
	for _, id := range s.checkIDs() {
		if check := c.checks[id]; check == nil {
			return fmt.Sprintf("apply failed: Missing check '%s' registration", id)
		} else if check.Status == api.HealthCritical {
			return fmt.Sprintf("apply failed: Check '%s' is in critical state", id)
		}
	}
	return ""
}

// restartSessionTTL lets a session live for twice its TTL, as Consul does.
func (c *Consul) restartSessionTTL(s *session) {
	if s.ttl > 0 {
		c.setAlarm(&s.expiry, 2*s.ttl, func() { c.endSession(s) })
	}
}

func (c *Consul) renewSession(r *request) response {
	s := c.sessions[r.name]
	if s == nil {
		return failure(http.StatusNotFound, "Session id '%s' not found", r.name)
	}
	c.restartSessionTTL(s)
	return response{value: []*session{s}}
}

func (c *Consul) destroySession(r *request) response {
	if s := c.sessions[r.name]; s != nil {
		c.endSession(s)
	}
	return response{value: true}
}

// endSessionsOf ends the sessions that depend on a check.
func (c *Consul) endSessionsOf(checkID string) {
	for _, s := range c.sortedSessions(func(s *session) bool { return slices.Contains(s.checkIDs(), checkID) }) {
		c.endSession(s)
	}
}

// endSession releases or deletes the keys that s holds, and starts their lock delay.
func (c *Consul) endSession(s *session) {
	s.expiry.stop()
	delete(c.sessions, s.ID)
	c.sessionIndex = c.index
	for _, e := range c.keys.entries.Values() {
		if e.Session != s.ID {
			continue
		}
		c.lockDelays[e.Key] = time.Now().Add(min(time.Duration(s.LockDelay), maxLockDelay))
		if s.Behavior == api.SessionBehaviorDelete {
			c.keys.delete(e.Key, c.index)
		} else {
			e.Session = ""
			c.keys.put(e, c.index)
		}
	}
	c.sessionsChanged.broadcast()
	c.keysChanged.broadcast()
}

// sortedSessions returns the sessions that satisfy keep, by ID.
func (c *Consul) sortedSessions(keep func(*session) bool) []*session {
	found := []*session{}
	for _, s := range c.sessions {
		if keep(s) {
			found = append(found, s)
		}
	}
	slices.SortFunc(found, func(a, b *session) int { return cmp.Compare(a.ID, b.ID) })
	return found
}

func (c *Consul) sessionInfo(r *request) response {
	return c.block(r, &c.sessionsChanged, func() (response, bool) {
		found := c.sortedSessions(func(s *session) bool { return s.ID == r.name })
		return response{value: found, index: c.sessionIndex}, len(found) > 0
	})
}

// listSessions lists all sessions, or those of the node that the path names.
func (c *Consul) listSessions(r *request) response {
	return c.block(r, &c.sessionsChanged, func() (response, bool) {
		found := c.sortedSessions(func(s *session) bool { return r.name == "" || s.Node == r.name })
		return response{value: found, index: c.sessionIndex}, true
	})
}
