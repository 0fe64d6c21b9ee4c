package peerauth

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/hashicorp/consul/api"
)

// FromConsul returns an Options.List that reads the gateways' and the nodes' service from Consul. It is for one
// goroutine at a time.
func FromConsul(
	client *api.Client, gateways, nodes string,
) func(context.Context) ([]Entry, bool, error) {
	gatewayList := &cachedList{client: client, name: gateways, gateway: true}
	nodeService := service{client: client, name: nodes}
	return func(ctx context.Context) (all []Entry, whole bool, err error) {
		g, err := gatewayList.get(ctx)
		if err != nil {
			return nil, false, err
		}
		n, err := nodeService.read(ctx, "", api.QueryOptions{})
		return slices.Concat(g.entries, n.entries), err == nil && !g.filtered && !n.filtered, err
	}
}

// A service is the nodes' or the gateways' service in Consul.
type service struct {
	client  *api.Client
	name    string
	gateway bool // true for the gateways' service, false for the nodes'
}

// A listing is one answer of Consul about a service.
type listing struct {
	entries  []Entry
	modified map[string]uint64 // the Consul index of each key's registration
	index    uint64            // the Consul index of the service's last change
	filtered bool              // Consul says that ACLs hide entries; an agent's stream never says so
}

// read sends one query for the instances of the service that have tag, or for all if tag is empty.
func (s service) read(ctx context.Context, tag string, query api.QueryOptions) (listing, error) {
	found, meta, err := s.client.Health().Service(s.name, tag, false, query.WithContext(ctx))
	if err != nil {
		return listing{}, fmt.Errorf("ask Consul for the service %s: %w", s.name, err)
	}
	l := listing{modified: map[string]uint64{}, index: meta.LastIndex, filtered: meta.ResultsFilteredByACLs}
	for _, e := range found {
		key := e.Service.Meta["key"]
		l.modified[key] = e.Service.ModifyIndex
		l.entries = append(l.entries, Entry{Key: key, Gateway: s.gateway})
	}
	return l, nil
}

// FindInConsul returns an Options.Find that queries Consul's catalog for a gateway with one key.
func FindInConsul(client *api.Client, gateways string) func(context.Context, string) (bool, error) {
	return func(ctx context.Context, key string) (bool, error) {
		query := &api.QueryOptions{Filter: "ServiceMeta.key == " + strconv.Quote(key)}
		found, _, err := client.Catalog().Service(gateways, "", query.WithContext(ctx))
		if err != nil {
			return false, fmt.Errorf("ask Consul for the service %s: %w", gateways, err)
		}
		return slices.ContainsFunc(found,
			func(s *api.CatalogService) bool { return s.ServiceMeta["key"] == key }), nil
	}
}
