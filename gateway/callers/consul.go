package callers

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/hashicorp/consul/api"
)

// FromConsul returns an Options.List that reads the gateways' and the nodes' service from Consul.
func FromConsul(
	client *api.Client, gateways, nodes string,
) func(context.Context) ([]Entry, bool, error) {
	return func(ctx context.Context) (all []Entry, whole bool, err error) {
		whole = true
		for _, service := range []string{gateways, nodes} {
			found, meta, err := client.Health().Service(service, "", false,
				new(api.QueryOptions).WithContext(ctx))
			if err != nil {
				return all, false, fmt.Errorf("ask Consul for the service %s: %w", service, err)
			}
			whole = whole && !meta.ResultsFilteredByACLs
			for _, e := range found {
				all = append(all, Entry{ID: e.Service.ID, Key: e.Service.Meta["key"],
					Gateway: service == gateways,
					Passing: e.Checks.AggregatedStatus() == api.HealthPassing})
			}
		}
		return all, whole, nil
	}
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
