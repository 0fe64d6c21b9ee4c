package registry

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"
)

const ttl = "15s" // the TTL check expires after three heartbeats

// WireMeta is the key of the service metadata that holds Desired.Wire.
const WireMeta = "wire"

// The keys of the service metadata that hold what Options.Cluster returns.
const (
	ClusterMeta      = "cluster"
	ClusterNodesMeta = "cluster_nodes"
)

// Desired is what should stand in Consul. It doesn't change while the program runs.
type Desired struct {
	Service string // name that all instances share, such as ringkv-node
	ID      string // id of this instance, stable over restarts
	Addr    string // host:port that peers dial
	Tags    []string
	// nothing that changes by itself: each change wakes everyone who watches
	Meta     map[string]string
	Weight   int           // share of the ring; default 1
	Interval time.Duration // interval of the HTTP check, at least 1 s; default 1 s
	Timeout  time.Duration // timeout of the HTTP check; default 500 ms
	Wire     int           // newest version of the wire protocol on offer; 0 names none

	host string // host part of Addr
	port int
}

// inCluster returns d with a cluster in its metadata, unless its ID is empty.
func (d Desired) inCluster(id string, nodes int) Desired {
	if id != "" {
		meta := map[string]string{ClusterMeta: id}
		if nodes > 0 {
			meta[ClusterNodesMeta] = strconv.Itoa(nodes)
		}
		maps.Copy(meta, d.Meta)
		d.Meta = meta
	}
	return d
}

// ServiceID is what Consul's UI shows the instance as.
func (d Desired) ServiceID() string { return d.Service + "-" + d.ID }

func (d Desired) httpCheckID() string { return d.ServiceID() + ":http" }
func (d Desired) ttlCheckID() string  { return d.ServiceID() + ":ttl" }

// shared reports whether others have attached checks to a service of ringkv, such as an operator's
// maintenance. Then it isn't ours to remove.
func shared(serviceID string, checks []string) bool {
	return slices.ContainsFunc(checks, func(id string) bool { return !isOwnCheck(serviceID, id) })
}

func isOwnCheck(serviceID, checkID string) bool {
	return checkID == serviceID+":http" || checkID == serviceID+":ttl"
}

// complete sets the defaults, and takes Addr apart. Whoever reads the flags has checked the rest.
func (d *Desired) complete() error {
	// These are safe unescaped in a path and in a filter.
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.:"
	if d.ID == "" || len(d.ID) > 128 || strings.Trim(d.ID, allowed) != "" {
		return fmt.Errorf("id %q is not 1 to 128 of letters, digits and -_.:", d.ID)
	}
	host, port, err := net.SplitHostPort(d.Addr)
	if err != nil {
		return err // net names the address
	}
	if d.Wire != 0 {
		meta := map[string]string{WireMeta: strconv.Itoa(d.Wire)}
		maps.Copy(meta, d.Meta)
		d.Meta = meta
	}
	d.host = host
	d.port, err = strconv.Atoi(port)
	d.Weight = cmp.Or(d.Weight, 1)
	d.Interval = cmp.Or(d.Interval, time.Second)
	d.Timeout = cmp.Or(d.Timeout, 500*time.Millisecond)
	return err
}

// registration is d in Consul's terms
// (https://developer.hashicorp.com/consul/api-docs/agent/service). Consul forgets a program that
// has failed its checks for long, unless its service is shared.
func (d Desired) registration(ttlStatus string, shared bool) *api.AgentServiceRegistration {
	reapAfter := "1h"
	if shared {
		reapAfter = ""
	}
	health := url.URL{Scheme: "http", Host: d.Addr, Path: "/health-check",
		RawQuery: url.Values{"node": {d.ID}}.Encode()}
	return &api.AgentServiceRegistration{
		ID:      d.ServiceID(),
		Name:    d.Service,
		Address: d.host,
		Port:    d.port,
		Tags:    slices.Clone(d.Tags),
		Meta:    maps.Clone(d.Meta),
		Weights: &api.AgentWeights{Passing: d.Weight, Warning: 1},
		Checks: api.AgentServiceChecks{{
			CheckID: d.httpCheckID(),
			Name:    "HTTP /health-check",
			Notes: "Asked by this node's Consul agent. The first line of the output says what " +
				"is wrong. Refused or timed out: look whether the process runs at this address.",
			HTTP:                           health.String(),
			Interval:                       d.Interval.String(),
			Timeout:                        d.Timeout.String(),
			DeregisterCriticalServiceAfter: reapAfter,
			// No initial status: it is critical until the agent has seen it serve.
		}, {
			CheckID: d.ttlCheckID(),
			Name:    "Heartbeat",
			Notes: "Sent by the process every 5 s. Expired: the process hangs, or can't " +
				"reach its Consul agent.",
			TTL:                            ttl,
			Status:                         ttlStatus,
			DeregisterCriticalServiceAfter: reapAfter,
		}},
	}
}

// matches reports whether the agent has d with both checks. Addresses that the agent adds by itself
// don't count.
func (d Desired) matches(s *api.AgentService, checks []string) bool {
	return s != nil && slices.Contains(checks, d.httpCheckID()) &&
		slices.Contains(checks, d.ttlCheckID()) &&
		s.ID == d.ServiceID() && s.Service == d.Service &&
		s.Address == d.host && s.Port == d.port &&
		slices.Equal(slices.Sorted(slices.Values(s.Tags)), slices.Sorted(slices.Values(d.Tags))) &&
		maps.Equal(s.Meta, d.Meta) && !s.EnableTagOverride &&
		s.Weights == api.AgentWeights{Passing: d.Weight, Warning: 1}
}
