package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/internal/output"
	"ringkv/gateway/settings"
	"ringkv/hashring/machine"
)

// serviceChecks asks Consul for the health of the machines of one service.
type serviceChecks struct {
	consul  *api.Client
	service string
	warned  map[string]bool // the names of the checks whose warning has been reported
}

// newServiceChecks takes the value of -consul, which may be empty.
func newServiceChecks(address, service string) (_ serviceChecks, err error) {
	config := api.DefaultConfig()
	config.Address, config.TokenFile = cmp.Or(address, config.Address), ""
	config.Transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return machine.Of(ctx).Dial(ctx, &net.Dialer{Timeout: pollTimeout}, network, addr)
	}
	if config.Token, err = settings.ClientToken(); err != nil {
		return serviceChecks{}, err
	}
	consul, err := api.NewClient(config)
	return serviceChecks{consul, service, map[string]bool{}}, err
}

// A checkedNode is a node of Consul on which the service is registered.
type checkedNode struct {
	name      string
	failure   string // empty unless a check is critical. As in Consul's DNS, a warning passes
	unchecked bool   // an instance of the service has no check of its own
}

// read returns the service's nodes by their names in lower case.
func (s serviceChecks) read(ctx context.Context) (map[string]checkedNode, error) {
	entries, meta, err := s.consul.Health().Service(s.service, "", false,
		(&api.QueryOptions{RequireConsistent: true}).WithContext(ctx))
	if err != nil {
		return nil, fmt.Errorf("can't read the checks of %s from Consul, whose address is in -consul: %s",
			printable(s.service), output.Line(strings.TrimSpace(err.Error())))
	} else if meta.ResultsFilteredByACLs {
		return nil, fmt.Errorf("ACLs hide checks of %s: the token needs service:read on it, and node:read on all its nodes",
			printable(s.service))
	}
	nodes := map[string]checkedNode{}
	for _, e := range entries {
		n := nodes[strings.ToLower(e.Node.Node)]
		for _, c := range e.Checks {
			if c.Status == api.HealthCritical && n.failure == "" {
				n.failure = fmt.Sprintf("the check %q is critical: %.200q", c.Name,
					strings.TrimSpace(cmp.Or(c.Output, c.Notes)))
			} else if c.Status == api.HealthWarning && !s.warned[c.Name] && len(s.warned) < maxNamed {
				s.warned[c.Name] = true
				hint("the check %q of %s warns, which doesn't stop a rollout. A script has to exit with 2 for that",
					c.Name, printable(e.Node.Node))
			}
		}
		n.name = e.Node.Node
		n.unchecked = n.unchecked ||
			!slices.ContainsFunc(e.Checks, func(c *api.HealthCheck) bool { return c.ServiceID != "" })
		nodes[strings.ToLower(n.name)] = n
	}
	return nodes, nil
}

// machines returns the sorted names of the nodes that pass now, and of the others. It refuses a service by whose checks
// no rollout can be judged.
func (s serviceChecks) machines(ctx context.Context) (passing, failing []string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	nodes, err := s.read(ctx)
	if err != nil {
		return nil, nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		switch n := nodes[name]; {
		case n.unchecked:
			return nil, nil, fmt.Errorf("%s has no health check on %s, so a bad value would pass: add one",
				printable(s.service), printable(n.name))
		case n.failure == "":
			passing = append(passing, n.name)
		default:
			failing = append(failing, n.name)
		}
	}
	if len(nodes) == 0 {
		err = fmt.Errorf("Consul has no service %s that this token may read: see consul catalog services",
			printable(s.service))
	} else if len(passing) == 0 {
		err = fmt.Errorf("no machine of %s passes its checks. To repair them all at once, leave out -rollout",
			printable(s.service))
	}
	return passing, failing, err
}

// failures returns for each machine why it fails, or "" if it passes.
func (s serviceChecks) failures(ctx context.Context, machines []string) (failures []string, _ error) {
	nodes, err := s.read(ctx)
	for _, name := range machines {
		n, registered := nodes[strings.ToLower(name)]
		if !registered || n.unchecked {
			n.failure = cmp.Or(n.failure, "the service or its check is no longer registered there")
		}
		failures = append(failures, n.failure)
	}
	return failures, err
}
