package fakeconsul

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"

	"github.com/hashicorp/consul/api"
)

// A service is a registered instance, in the form in which Consul sends and filters it. Its tags and metadata are never
// modified.
type service struct {
	ID                string
	Service           string
	Tags              []string
	Meta              map[string]string
	Address           string
	Port              int
	Weights           api.AgentWeights
	EnableTagOverride bool
	raftIndexes       `bexpr:"-"`
}

// raftIndexes are in the responses of the catalog, but not in those of the agent.
type raftIndexes struct {
	CreateIndex uint64 `json:",omitempty"`
	ModifyIndex uint64 `json:",omitempty"`
}

// registerService adds or replaces a service and the checks that come with it. Its other checks stay.
func (c *Consul) registerService(r *request) response {
	var in api.AgentServiceRegistration
	if err := json.Unmarshal(r.body, &in); err != nil {
		return undecodable(err)
	} else if in.Name == "" {
		return failure(http.StatusBadRequest, "Missing service name")
	} else if in.Kind != api.ServiceKindTypical || in.Connect != nil {
		return c.unsupported(r, "the service mesh")
	}
	s := service{ID: cmp.Or(in.ID, in.Name), Service: in.Name, Tags: append([]string{}, in.Tags...),
		Meta: map[string]string{}, Address: in.Address, Port: in.Port, EnableTagOverride: in.EnableTagOverride,
		Weights: *cmp.Or(in.Weights, &api.AgentWeights{Passing: 1, Warning: 1})}
	maps.Copy(s.Meta, in.Meta)
	if in.Check != nil {
		in.Checks = slices.Insert(in.Checks, 0, in.Check)
	}
	var checks []*check
	for i, definition := range in.Checks {
		id := "service:" + s.ID
		if len(in.Checks) > 1 {
			id += ":" + strconv.Itoa(i+1)
		}
		definition.CheckID = cmp.Or(definition.CheckID, id)
		definition.Name = cmp.Or(definition.Name, fmt.Sprintf("Service '%s' check", s.Service))
		check, err := newCheck(*definition, s)
		if err != nil {
			return c.unsupported(r, err.Error())
		}
		checks = append(checks, check)
	}
	c.putService(s)
	for _, check := range checks {
		if old := c.checks[check.CheckID]; old != nil {
			check.Status, check.Output = old.Status, old.Output
		}
		c.putCheck(check)
	}
	return response{}
}

// putService stores s. To register the same again moves no index.
func (c *Consul) putService(s service) {
	old, existed := c.services[s.ID]
	s.raftIndexes = old.raftIndexes
	if reflect.DeepEqual(s, old) {
		return
	}
	s.ModifyIndex = c.index
	s.CreateIndex = cmp.Or(s.CreateIndex, s.ModifyIndex)
	c.services[s.ID] = s
	c.touchService(s.Service)
	if existed {
		c.touchService(old.Service)
	}
}

// touchService records that the last write has changed the service of this name.
func (c *Consul) touchService(name string) {
	c.catalogIndex, c.nodeIndex, c.serviceIndexes[name] = c.index, c.index, c.index
	if len(c.instances(name, nil)) == 0 {
		delete(c.serviceIndexes, name)
		c.extinctionIndex = c.index
	}
	c.catalogChanged.broadcast()
}

func (c *Consul) deregisterService(r *request) response {
	if _, found := c.services[r.name]; !found {
		return unknownService(r.name)
	}
	c.removeService(r.name)
	return response{}
}

func unknownService(id string) response {
	return failure(http.StatusNotFound,
		"Unknown service ID %q. Ensure that the service ID is passed, not the service name.", id)
}

func (c *Consul) removeService(id string) {
	name := c.services[id].Service
	for _, check := range c.checksOf(id) {
		c.removeCheck(check.CheckID)
	}
	delete(c.services, id)
	c.touchService(name)
}

// setMaintenance adds or removes a check that is always critical.
func (c *Consul) setMaintenance(r *request) response {
	enable, err := strconv.ParseBool(r.query.Get("enable"))
	s, found := c.services[r.name]
	switch id := api.ServiceMaintPrefix + s.ID; {
	case err != nil:
		return failure(http.StatusBadRequest, "Invalid value for enable: %q", r.query.Get("enable"))
	case !found:
		return unknownService(r.name)
	case enable && c.checks[id] == nil:
		reason := cmp.Or(r.query.Get("reason"),
			"Maintenance mode is enabled for this service, but no reason was provided. This is a default message.")
		c.putCheck(&check{Node: nodeName, CheckID: id, Name: "Service Maintenance Mode", Notes: reason,
			Status: api.HealthCritical, Type: "maintenance", ServiceID: s.ID,
			ServiceName: s.Service, ServiceTags: s.Tags})
	case !enable && c.checks[id] != nil:
		c.removeCheck(id)
	}
	return response{}
}

func (c *Consul) agentService(r *request) response {
	s, found := c.services[r.name]
	if !found {
		return failure(http.StatusNotFound, "unknown service ID: %s", r.name)
	}
	s.raftIndexes = raftIndexes{}
	return response{value: s}
}

func (c *Consul) agentServices(r *request) response {
	return withFilter(c, r, func(matches func(service) bool) response {
		found := map[string]service{}
		for id, s := range c.services {
			s.raftIndexes = raftIndexes{}
			if matches(s) {
				found[id] = s
			}
		}
		return response{value: found}
	})
}
