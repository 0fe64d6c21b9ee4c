package canary

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
)

// This file decides which names of machines a client may learn. They are Consul's node names, which a permission on
// keys doesn't reveal.

const (
	catalogPath    = "/v1/catalog/service/"
	catalogTimeout = 5 * time.Second
)

// reachedMachines returns the machines that have a rollout's change, in the order in which they got it. A client that is
// subject to ACLs gets only those that Consul's catalog lists for its own token, which takes service:read and node:read.
func (h handlers) reachedMachines(r *http.Request, client authz.Client, e running) ([]string, error) {
	reached := e.Machines[:e.Reached]
	if client.Unrestricted() || len(reached) == 0 {
		return reached, nil
	}
	if h.consul == nil {
		return nil, nil
	}
	return filterByCatalog(r.Context(), consulapi.AgentFor(h.consul, r), e.Service, reached)
}

// filterByCatalog returns those machines that the agent's client sees among the nodes of a service.
func filterByCatalog(ctx context.Context, agent consulapi.Agent, service string, machines []string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, catalogTimeout)
	defer cancel()
	// Another client has chosen the service's name, so it must not lead this client's token to another route.
	escaped := strings.ReplaceAll(url.PathEscape(service), ".", "%2E")
	instances, err := consulapi.GetAll[struct{ Node string }](ctx, agent,
		url.URL{Path: catalogPath + service, RawPath: catalogPath + escaped})
	if err != nil && httpapi.ProblemOf(err).Outcome != httpapi.Forbidden {
		return nil, err
	}
	listed := map[string]bool{}
	for _, instance := range instances {
		listed[strings.ToLower(instance.Node)] = true
	}
	return slices.DeleteFunc(slices.Clone(machines), func(name string) bool { return !listed[strings.ToLower(name)] }), nil
}
