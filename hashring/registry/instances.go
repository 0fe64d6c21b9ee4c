package registry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/consul/api"
)

// This file finds the programs behind the registrations of a Consul service. Where several agents share an
// address, a program moves to the next one when its connection breaks, and leaves a stale registration behind.

// maxFiltered is how many IDs a filter names at most.
const maxFiltered = 16

// A program is what all registrations of one node or gateway have in common, even over its restarts.
type program struct {
	id, host string
	port     int
}

func programOf(e *api.ServiceEntry) program {
	return program{cmp.Or(e.Service.Meta["node_id"], e.Service.ID), e.Service.Address, e.Service.Port}
}

// IsCurrent reports whether a live agent gets the program's heartbeats for this registration.
func IsCurrent(e *api.ServiceEntry) bool {
	return !slices.ContainsFunc(e.Checks, func(c *api.HealthCheck) bool {
		return c.Status == api.HealthCritical && (c.CheckID == "serfHealth" || c.CheckID == e.Service.ID+":ttl")
	})
}

// Distinct keeps the first registration of each program.
func Distinct(entries []*api.ServiceEntry) (first []*api.ServiceEntry) {
	seen := map[program]bool{}
	for _, e := range entries {
		if !seen[programOf(e)] {
			first, seen[programOf(e)] = append(first, e), true
		}
	}
	return first
}

// Running returns the registrations that match a query, without those of programs that have ended or have registered
// with another agent. hidden says that ACLs may hide further ones.
func Running(ctx context.Context, consul *api.Client, service string, query api.QueryOptions) (
	entries []*api.ServiceEntry, hidden bool, _ error,
) {
	entries, meta, err := consul.Health().Service(service, "", false, query.WithContext(ctx))
	if err != nil {
		return nil, false, err
	}
	entries = slices.DeleteFunc(entries, func(e *api.ServiceEntry) bool { return e.Service == nil || HasEnded(e) })
	var doubtful []string
	for _, e := range entries {
		if !IsCurrent(e) {
			doubtful = append(doubtful, withID(e.Service.ID))
		}
	}
	all := entries
	if len(doubtful) > 0 && query.Filter != "" { // the filter may hide a successor that has other flags
		if query.Filter = ""; len(doubtful) <= maxFiltered {
			query.Filter = strings.Join(doubtful, " or ")
		}
		if all, _, err = consul.Health().Service(service, "", false, query.WithContext(ctx)); err != nil {
			return nil, false, err
		}
	}
	current := map[program]bool{}
	for _, e := range all {
		current[programOf(e)] = current[programOf(e)] || IsCurrent(e)
	}
	isStale := func(e *api.ServiceEntry) bool { return !IsCurrent(e) && current[programOf(e)] }
	return slices.DeleteFunc(entries, isStale), meta.ResultsFilteredByACLs, nil
}

func withID(id string) string { return fmt.Sprintf("Service.ID == %q", id) }

// RemoveStale takes the registrations that an ending program has left with other agents out of Consul's catalog. A dead
// agent would never report that the program has ended, and a live one puts its registration back.
func RemoveStale(ctx context.Context, consul *api.Client, self Desired) error {
	query := api.QueryOptions{Filter: withID(self.ServiceID())}
	entries, _, err := consul.Health().Service(self.Service, "", false, query.WithContext(ctx))
	for _, e := range entries {
		if net.JoinHostPort(e.Service.Address, strconv.Itoa(e.Service.Port)) == self.Addr && !HasEnded(e) {
			_, failure := consul.Catalog().Deregister(&api.CatalogDeregistration{Node: e.Node.Node, ServiceID: e.Service.ID},
				new(api.WriteOptions).WithContext(ctx))
			err = errors.Join(err, failure)
		}
	}
	return err
}
