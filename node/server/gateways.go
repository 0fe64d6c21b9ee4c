package server

import (
	"context"
	"errors"
	"net"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/program"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/registry"
)

// This file tells a gateway that hangs from one that has lost Consul. Both keep their connections to the other nodes, and
// neither connects to a node that has moved. But only the second has clients that would lose their quorum.

const (
	// surveyEvery is how often a node that lacks gateways reads their registrations, of which there may be thousands.
	surveyEvery = 5 * time.Second
	// maxProbedGateways bounds the probes of one survey. Further gateways count as running.
	maxProbedGateways = 64
)

// A gatewaySurvey is what a node has found out about the registered gateways. The zero value excuses no gateway.
type gatewaySurvey struct {
	hung    int      // how many let both Consul's check and this node's probe go unanswered
	running int      // how many others haven't ended
	failing []string // the sorted addresses of the running ones that fail a check in Consul
}

// expected returns how many of the gateways that are connected to another node should connect to this one. A gateway
// whose machine is gone seems to hang, but has no connection, so it must not excuse a running one.
func (s gatewaySurvey) expected(connected int) int {
	return max(connected-s.hung, min(connected, s.running))
}

// surveyGateways reads the gateways' checks in Consul, and probes those that fail their HTTP check.
func (n *node) surveyGateways(ctx context.Context, probe membership.Probe) (s gatewaySurvey) {
	limited, cancel := context.WithTimeout(ctx, surveyEvery)
	defer cancel()
	entries, _, err := n.Consul.Client.Health().Service(program.GatewayService(n.Service), "", false,
		(&api.QueryOptions{AllowStale: true}).WithContext(limited))
	if err != nil {
		n.Log.Debug("can't ask Consul which gateways hang", "error", err)
		return s
	}
	passes := map[string]bool{} // by address, since a gateway may be registered with several agents
	var suspects []placement.Member
	for _, e := range entries {
		m := placement.Member{Addr: net.JoinHostPort(e.Service.Address, strconv.Itoa(e.Service.Port))}
		m.ID = m.Addr
		passes[m.Addr] = passes[m.Addr] || registry.Passes(e)
		failsHTTP := slices.ContainsFunc(e.Checks, func(c *api.HealthCheck) bool {
			return c.CheckID == e.Service.ID+":http" && c.Status == api.HealthCritical
		})
		if failsHTTP && len(suspects) < maxProbedGateways {
			suspects = append(suspects, m)
		}
	}
	// Any response shows that the gateway runs, so only errors of the connection are kept.
	failures := nodeclient.AskAll(ctx, suspects, func(ctx context.Context, m placement.Member) (*url.Error, error) {
		failure, _ := errors.AsType[*url.Error](probe(ctx, m))
		return failure, nil
	})
	for addr, passing := range passes {
		switch failure := failures[addr]; {
		case passing:
			s.running++
		case failure == nil:
			s.running++
			s.failing = append(s.failing, addr)
		case failure.Timeout():
			s.hung++
		}
	}
	slices.Sort(s.failing)
	return s
}
