package changecmd

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/deploy/ringkv/internal/rollouts"
	"ringkv/deploy/ringkv/internal/waves"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
)

// serviceChecks asks Consul for the health of the machines of one service.
type serviceChecks struct {
	consul  *api.Client
	service string
}

// newServiceChecks takes the value of -consul, which may be empty.
func newServiceChecks(address, service string) (_ serviceChecks, err error) {
	config := api.DefaultConfig()
	config.Address, config.TokenFile = cmp.Or(address, config.Address), ""
	config.Transport.ForceAttemptHTTP2 = false // with HTTP/1.1, a request that times out closes its dead connection
	config.Transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return machine.Of(ctx).Dial(ctx, &net.Dialer{Timeout: rollouts.PollTimeout}, network, addr)
	}
	if config.Token, err = settings.ClientToken(); err != nil {
		return serviceChecks{}, err
	}
	consul, err := api.NewClient(config)
	return serviceChecks{consul, service}, err
}

// A checkedNode is a node of Consul on which the service is registered.
type checkedNode struct {
	name   string
	checks waves.Checks // nil if an instance of the service has no check of its own
}

// checkedNodes are by their names in lower case.
type checkedNodes map[string]checkedNode

func (nodes checkedNodes) checksOf(name string) waves.Checks {
	return nodes[strings.ToLower(name)].checks
}

// A consulCheck has what Consul's JSON says of a check. api.HealthCheck lacks the times.
type consulCheck struct {
	api.HealthCheck
	Interval, Timeout string
}

func (c consulCheck) convert() waves.Check {
	interval, _ := time.ParseDuration(c.Interval) // empty for a check that no agent runs
	timeout, _ := time.ParseDuration(c.Timeout)
	return waves.Check{Name: c.Name, Output: strings.TrimSpace(cmp.Or(c.Output, c.Notes)),
		Warns: c.Status == api.HealthWarning, IsCritical: c.Status == api.HealthCritical, OfService: c.ServiceID != "",
		OfAgent:       c.CheckID == "serfHealth",
		OfMaintenance: c.CheckID == api.NodeMaint || strings.HasPrefix(c.CheckID, api.ServiceMaintPrefix),
		Interval:      cmp.Or(interval, c.Definition.IntervalDuration), Timeout: cmp.Or(timeout, c.Definition.TimeoutDuration)}
}

// read returns the service's nodes.
func (s serviceChecks) read(ctx context.Context) (checkedNodes, error) {
	ctx, cancel := context.WithTimeout(ctx, rollouts.PollTimeout)
	defer cancel()
	var instances []struct {
		Node   struct{ Node string }
		Checks []consulCheck
	}
	meta, err := s.consul.Raw().Query("/v1/health/service/"+s.service, &instances,
		(&api.QueryOptions{RequireConsistent: true}).WithContext(ctx))
	if err != nil {
		return nil, fmt.Errorf("can't read the checks of %s from Consul, whose address is in -consul: %s",
			output.Printable(s.service), output.Line(strings.TrimSpace(err.Error())))
	} else if meta.ResultsFilteredByACLs {
		return nil, fmt.Errorf("ACLs hide checks of %s: the token needs service:read on it, and node:read on all its nodes",
			output.Printable(s.service))
	}
	nodes := checkedNodes{}
	for _, e := range instances {
		n, known := nodes[strings.ToLower(e.Node.Node)]
		unchecked := (known && n.checks == nil) ||
			!slices.ContainsFunc(e.Checks, func(c consulCheck) bool { return c.ServiceID != "" })
		for _, c := range e.Checks {
			if !known || c.ServiceID != "" { // each instance repeats the checks of its node
				n.checks = append(n.checks, c.convert())
			}
		}
		if n.name = e.Node.Node; unchecked {
			n.checks = nil
		}
		nodes[strings.ToLower(n.name)] = n
	}
	return nodes, nil
}
