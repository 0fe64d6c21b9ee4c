package fakeconsul

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/hashicorp/consul/api"
)

const (
	serfCheckID = "serfHealth"

	maxOutput    = 4096        // bytes
	minReapAfter = time.Minute // Consul raises a shorter DeregisterCriticalServiceAfter to this
)

// health is the state of a check, in the form in which Consul sends and filters it.
type health struct {
	Node        string
	CheckID     string
	Name        string
	Status      string
	Notes       string
	Output      string
	ServiceID   string // empty for a check of the node
	ServiceName string
	ServiceTags []string
	Type        string
	raftIndexes `bexpr:"-"`
}

// A check is the state of a check, and what updates it.
type check struct {
	health

	probe       *httpProbe // nil unless it is an HTTP check
	stopPolling context.CancelFunc

	ttl        time.Duration // 0 unless it is a TTL check
	expiry     alarm
	lastOutput string // the output of the last TTL update

	reapAfter time.Duration // how long it may be critical before its service is deregistered; 0 for ever
	reaper    alarm
}

func newSerfCheck() *check {
	return &check{Node: nodeName, CheckID: serfCheckID, Name: "Serf Health Status",
		Status: api.HealthPassing, Output: "Agent alive and reachable", ServiceTags: []string{},
		raftIndexes: raftIndexes{bootIndex, bootIndex}}
}

// newCheck returns a check of s, or of the node if s is zero. Its error names what isn't supported.
func newCheck(in api.AgentServiceCheck, s service) (*check, error) {
	ch := &check{Node: nodeName, CheckID: in.CheckID, Name: in.Name, Notes: in.Notes,
		Status: cmp.Or(in.Status, api.HealthCritical), ServiceID: s.ID, ServiceName: s.Service,
		ServiceTags: append([]string{}, s.Tags...)}
	var invalid error
	parse := func(text string) time.Duration {
		d, err := time.ParseDuration(cmp.Or(text, "0"))
		invalid = cmp.Or(invalid, err)
		return d
	}
	ttl, interval, timeout := parse(in.TTL), parse(in.Interval), parse(in.Timeout)
	if after := parse(in.DeregisterCriticalServiceAfter); after > 0 && s.ID != "" {
		ch.reapAfter = max(after, minReapAfter)
	}
	switch {
	case invalid != nil:
		return nil, fmt.Errorf("a check with a bad duration (%w)", invalid)
	case in.HTTP != "" && interval > 0 && ttl == 0:
		ch.Type, ch.probe = "http", newHTTPProbe(in, interval, timeout)
	case ttl > 0 && interval == 0:
		ch.Type, ch.ttl = "ttl", ttl
	default:
		return nil, errors.New("a check that has neither HTTP with Interval, nor TTL")
	}
	return ch, nil
}

func (ch *check) stop() {
	ch.expiry.stop()
	ch.reaper.stop()
	if ch.stopPolling != nil {
		ch.stopPolling()
	}
}

// putCheck adds or replaces a check, and starts it.
func (c *Consul) putCheck(ch *check) {
	old := c.checks[ch.CheckID]
	if old != nil {
		old.stop()
		ch.raftIndexes = old.raftIndexes
	}
	c.checks[ch.CheckID] = ch
	if old == nil || !reflect.DeepEqual(old.health, ch.health) {
		c.touchCheck(ch)
	}
	if ch.probe != nil {
		c.startPolling(ch)
	} else if ch.ttl > 0 {
		c.restartTTL(ch)
	}
}

func (c *Consul) removeCheck(id string) {
	ch := c.checks[id]
	ch.stop()
	delete(c.checks, id)
	c.touchCheck(ch)
}

// touchCheck records that a check was added, changed or removed. A check that is critical or gone ends its sessions.
func (c *Consul) touchCheck(ch *check) {
	ch.ModifyIndex = c.index
	ch.CreateIndex = cmp.Or(ch.CreateIndex, ch.ModifyIndex)
	c.checkIndex, c.catalogIndex = c.index, c.index
	for name := range c.serviceIndexes {
		if ch.ServiceID == "" || ch.ServiceName == name { // a check of the node counts for all services
			c.serviceIndexes[name] = c.index
		}
	}
	c.catalogChanged.broadcast()
	if ch.Status == api.HealthCritical || c.checks[ch.CheckID] == nil {
		c.endSessionsOf(ch.CheckID)
	}
}

// setStatus records the result of a check. A new output shows at once, as with check_update_interval = "0s".
func (c *Consul) setStatus(ch *check, status, output string) {
	if status != api.HealthCritical {
		ch.reaper.stop()
	} else if ch.reapAfter > 0 && !ch.reaper.isSet() {
		c.setAlarm(&ch.reaper, ch.reapAfter, func() { c.removeService(ch.ServiceID) })
	}
	if ch.Status != status || ch.Output != output {
		ch.Status, ch.Output = status, output
		c.touchCheck(ch)
	}
}

func (c *Consul) restartTTL(ch *check) {
	c.setAlarm(&ch.expiry, ch.ttl, func() {
		output := "TTL expired"
		if ch.lastOutput != "" {
			output += " (last output before timeout follows): " + ch.lastOutput
		}
		c.setStatus(ch, api.HealthCritical, output)
	})
}

// sortedChecks returns the checks that satisfy keep, by ID.
func (c *Consul) sortedChecks(keep func(health) bool) []health {
	found := []health{}
	for _, ch := range c.checks {
		if keep(ch.health) {
			found = append(found, ch.health)
		}
	}
	slices.SortFunc(found, func(a, b health) int { return cmp.Compare(a.CheckID, b.CheckID) })
	return found
}

// checksOf returns the checks of a service, or those of the node if serviceID is empty.
func (c *Consul) checksOf(serviceID string) []health {
	return c.sortedChecks(func(h health) bool { return h.ServiceID == serviceID })
}

func (c *Consul) registerCheck(r *request) response {
	var in api.AgentCheckRegistration
	if err := json.Unmarshal(r.body, &in); err != nil {
		return undecodable(err)
	} else if in.Name == "" {
		return failure(http.StatusBadRequest, "Missing check name")
	}
	s, found := c.services[in.ServiceID]
	if !found && in.ServiceID != "" {
		return failure(http.StatusNotFound, "ServiceID %q does not exist", in.ServiceID)
	}
	definition := in.AgentServiceCheck
	definition.CheckID, definition.Name, definition.Notes = cmp.Or(in.ID, in.CheckID, in.Name), in.Name, in.Notes
	ch, err := newCheck(definition, s)
	if err != nil {
		return c.unsupported(r, err.Error())
	}
	c.putCheck(ch)
	return response{}
}

func (c *Consul) deregisterCheck(r *request) response {
	if !c.isAgentCheck(r.name) {
		return unknownCheck(r.name)
	}
	c.removeCheck(r.name)
	return response{}
}

func (c *Consul) updateTTL(r *request) response {
	var in struct{ Status, Output string }
	err := json.Unmarshal(r.body, &in)
	ch := c.checks[r.name]
	switch {
	case err != nil:
		return undecodable(err)
	case in.Status != api.HealthPassing && in.Status != api.HealthWarning && in.Status != api.HealthCritical:
		return failure(http.StatusBadRequest, "Invalid check status: '%s'", in.Status)
	case !c.isAgentCheck(r.name):
		return unknownCheck(r.name)
	case ch.ttl == 0:
		return failure(http.StatusInternalServerError, "CheckID %q does not have associated TTL", r.name)
	}
	if size := len(in.Output); size > maxOutput {
		in.Output = fmt.Sprintf("%s ... (captured %d of %d bytes)", in.Output[:maxOutput], maxOutput, size)
	}
	ch.lastOutput = in.Output
	c.setStatus(ch, in.Status, in.Output)
	c.restartTTL(ch)
	return response{}
}

// isAgentCheck reports whether the agent has a check. Only the catalog has the check of the agent itself.
func (c *Consul) isAgentCheck(id string) bool { return c.checks[id] != nil && id != serfCheckID }

func unknownCheck(id string) response {
	return failure(http.StatusNotFound,
		"Unknown check ID %q. Ensure that the check ID is passed, not the check name.", id)
}

func (c *Consul) agentChecks(r *request) response {
	return withFilter(c, r, func(matches func(health) bool) response {
		found := map[string]health{}
		for _, h := range c.sortedChecks(matches) {
			h.raftIndexes = raftIndexes{}
			if c.isAgentCheck(h.CheckID) {
				found[h.CheckID] = h
			}
		}
		return response{value: found}
	})
}
