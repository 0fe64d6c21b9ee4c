package fakeconsul

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/consul/api"
)

// This file has the queries under /v1/health/ and /v1/catalog/. The catalog is always in sync with the agent.

type node struct {
	ID              string
	Node            string
	Address         string
	Datacenter      string
	TaggedAddresses map[string]string
}

var ownNode = node{ID: nodeID, Node: nodeName, Address: nodeAddress, Datacenter: datacenter,
	TaggedAddresses: map[string]string{
		"lan": nodeAddress, "lan_ipv4": nodeAddress, "wan": nodeAddress, "wan_ipv4": nodeAddress}}

// A healthEntry is an element of /v1/health/service/.
type healthEntry struct {
	Node    node
	Service service
	Checks  []health
}

// A catalogEntry is an element of /v1/catalog/service/.
type catalogEntry struct {
	ID                       string // the node's ID
	Node                     string
	Address                  string
	Datacenter               string
	TaggedAddresses          map[string]string
	ServiceID                string
	ServiceName              string
	ServiceTags              []string
	ServiceMeta              map[string]string
	ServiceAddress           string
	ServicePort              int
	ServiceWeights           api.AgentWeights
	ServiceEnableTagOverride bool
	raftIndexes              `bexpr:"-"`
}

// instances returns the instances of a service that have all the tags, by ID.
func (c *Consul) instances(name string, tags []string) (found []service) {
	for _, s := range c.services {
		lacks := func(tag string) bool {
			return !slices.ContainsFunc(s.Tags, func(has string) bool { return strings.EqualFold(has, tag) })
		}
		if s.Service == name && !slices.ContainsFunc(tags, lacks) {
			found = append(found, s)
		}
	}
	slices.SortFunc(found, func(a, b service) int { return cmp.Compare(a.ID, b.ID) })
	return found
}

// serviceResponse returns the result of a query about a service. Its index doesn't depend on tags or filters.
func (c *Consul) serviceResponse(name string, entries any) (resp response, found bool) {
	index, found := c.serviceIndexes[name]
	return response{value: entries, index: cmp.Or(index, c.extinctionIndex, c.catalogIndex)}, found
}

func (c *Consul) healthOfService(r *request) response {
	passingOnly, err := strconv.ParseBool(cmp.Or(r.query.Get("passing"), strconv.FormatBool(r.query.Has("passing"))))
	if err != nil {
		return failure(http.StatusBadRequest, "Invalid value for ?passing")
	}
	isFailing := func(h health) bool { return h.Status != api.HealthPassing }
	resp := withFilter(c, r, func(matches func(healthEntry) bool) response {
		return c.block(r, &c.catalogChanged, func() (response, bool) {
			entries := []healthEntry{}
			for _, s := range c.instances(r.name, r.query["tag"]) {
				e := healthEntry{ownNode, s, append(c.checksOf(""), c.checksOf(s.ID)...)}
				if matches(e) && (!passingOnly || !slices.ContainsFunc(e.Checks, isFailing)) {
					entries = append(entries, e)
				}
			}
			return c.serviceResponse(r.name, entries)
		})
	})
	resp.isStreamed = cmp.Or(r.query.Get("index"), "0") != "0"
	return resp
}

func (c *Consul) catalogService(r *request) response {
	return withFilter(c, r, func(matches func(catalogEntry) bool) response {
		return c.block(r, &c.catalogChanged, func() (response, bool) {
			entries := []catalogEntry{}
			for _, s := range c.instances(r.name, r.query["tag"]) {
				e := catalogEntry{ID: nodeID, Node: nodeName, Address: nodeAddress, Datacenter: datacenter,
					TaggedAddresses: ownNode.TaggedAddresses, ServiceID: s.ID, ServiceName: s.Service,
					ServiceTags: s.Tags, ServiceMeta: s.Meta, ServiceAddress: s.Address, ServicePort: s.Port,
					ServiceWeights: s.Weights, ServiceEnableTagOverride: s.EnableTagOverride,
					raftIndexes: s.raftIndexes}
				if matches(e) {
					entries = append(entries, e)
				}
			}
			return c.serviceResponse(r.name, entries)
		})
	})
}

func (c *Consul) healthOfNode(r *request) response {
	return withFilter(c, r, func(matches func(health) bool) response {
		return c.block(r, &c.catalogChanged, func() (response, bool) {
			checks := c.sortedChecks(func(h health) bool { return h.Node == r.name && matches(h) })
			return response{value: checks, index: c.checkIndex}, r.name == nodeName
		})
	})
}

func (c *Consul) catalogNodes(r *request) response {
	return withFilter(c, r, func(matches func(node) bool) response {
		return c.block(r, &c.catalogChanged, func() (response, bool) {
			nodes := []node{}
			if matches(ownNode) {
				nodes = append(nodes, ownNode)
			}
			return response{value: nodes, index: c.nodeIndex}, true
		})
	})
}
