package simulation

import (
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	api "github.com/hashicorp/consul/api"

	"ringkv/hashring/membership"
	"ringkv/hashring/registry"
)

// This file shows the registrations of nodes as Consul's HTTP API does.

const (
	service     = "ringkv-node" // under which the nodes of all clusters register
	healthPath  = "/v1/health/service/" + service
	catalogPath = "/v1/catalog/service/" + service
)

// registration returns a node's entry as cluster.go of kvnode registers it.
func registration(e membership.Entry) *api.AgentService {
	host, port, _ := strings.Cut(e.Addr, ":")
	number, _ := strconv.Atoi(port) // node.member has made it
	meta := map[string]string{"node_id": e.ID, "disk": e.Disk, "replicas": strconv.Itoa(e.Replicas),
		registry.ClusterMeta: e.Cluster, registry.ClusterNodesMeta: strconv.Itoa(e.ClusterNodes)}
	return &api.AgentService{
		ID: service + "-" + e.ID, Service: service, Address: host, Port: number, CreateIndex: e.Created,
		Weights: api.AgentWeights{Passing: e.Weight},
		Meta:    meta,
	}
}

// serveService answers healthPath and catalogPath.
func (cl *client) serveService(r *http.Request) (*http.Response, error) {
	query := r.URL.Query()
	seen, err := cl.read(r, theServices, service, query.Has("consistent"))
	if err != nil {
		return nil, err
	}
	entries := []any{}
	for _, id := range slices.Sorted(maps.Keys(seen.services)) {
		e := seen.services[id]
		s, status := registration(e), api.HealthPassing
		if e.Failing {
			status = api.HealthCritical
		}
		if r.URL.Path == catalogPath {
			entries = append(entries, api.CatalogService{Node: id, Address: s.Address, ServiceID: s.ID,
				ServiceName: s.Service, ServiceAddress: s.Address, ServicePort: s.Port, ServiceMeta: s.Meta,
				ServiceWeights: api.Weights(s.Weights), CreateIndex: s.CreateIndex})
		} else if !e.Failing || !query.Has("passing") {
			entries = append(entries, api.ServiceEntry{Node: &api.Node{Node: id, Address: s.Address},
				Service: s, Checks: api.HealthChecks{{Node: id, ServiceID: s.ID, Status: status}}})
		}
	}
	answer := newAnswer(seen.servicesAt)
	err = json.NewEncoder(answer).Encode(entries)
	return answer.Result(), err
}

// servePlacement answers a read of the placement's key.
func (cl *client) servePlacement(r *http.Request) (*http.Response, error) {
	seen, err := cl.read(r, thePlacement, membership.Key(service), false)
	if err != nil {
		return nil, err
	}
	answer := newAnswer(seen.valueAt)
	if seen.value == nil {
		answer.WriteHeader(http.StatusNotFound)
	} else {
		err = json.NewEncoder(answer).Encode(api.KVPairs{{Value: seen.value}})
	}
	return answer.Result(), err
}

// TestRegistrationsOverHTTP checks that the programs' own query finds over HTTP what the simulated
// Consul holds. So registration can't fall behind node.member.
func TestRegistrationsOverHTTP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCalmWorld()
		w.consul.register(w.nodes[0].member())
		want := w.consul.now.services[w.nodes[0].name]
		own := newAgent(w.gateways[0].begin()).api()
		got, _, err := membership.NewNodesQuery(own, service)(t.Context(), membership.Question{})
		if err != nil || len(got.Entries) != 1 {
			t.Fatalf("the health route has %+v: %v", got, err)
		}
		if got.Entries[0].Wire = want.Wire; got.Entries[0] != want { // the health route names no version
			t.Errorf("the health route has %+v, want %+v", got.Entries[0], want)
		}
		listed, _, err := own.Catalog().Service(service, "", &api.QueryOptions{RequireConsistent: true})
		if err != nil || len(listed) != 1 || !maps.Equal(listed[0].ServiceMeta, registration(want).Meta) {
			t.Errorf("the catalog route has %+v: %v", listed, err)
		}
	})
}
