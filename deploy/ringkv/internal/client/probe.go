package client

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"
)

// This file tells what answers at CONSUL_HTTP_ADDR. It takes a positive sign to count as a Consul agent, since the
// command then turns to another address, and so perhaps to another cluster.

const (
	probeTimeout = 3 * time.Second
	statusPath   = "/status" // gateways and nodes have it, and Consul doesn't
)

// A responder is what answers at an address.
type responder int

const (
	nobody         responder = iota
	gatewayOrProxy           // a gateway, a node, or a proxy that reports an error
	agent                    // a Consul agent
	stranger                 // something else that answers 404, such as a proxy without a healthy gateway
)

func (c *Client) probe() responder {
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	resp, err := c.do(ctx, Request{Path: statusPath})
	if err != nil {
		return nobody
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 4<<20))
	switch {
	case resp.StatusCode != http.StatusNotFound:
		return gatewayOrProxy
	case bytes.HasPrefix(body, []byte("Invalid URL path")), len(body) == 0 && err == nil && c.hasAgentHeader(ctx):
		return agent
	}
	return stranger
}

// hasAgentHeader recognizes an agent whose 404 has no text.
func (c *Client) hasAgentHeader(ctx context.Context) bool {
	resp, err := c.do(ctx, Request{Path: "/v1/status/leader"})
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.Header.Get(agentHeader) != ""
}

// isLocalAgent reports whether an address is one of Consul's ports on this machine. On another machine, such a port may
// be that of a load balancer which has been pointed at gateways.
func (d Defaults) isLocalAgent(u *url.URL) bool {
	if !slices.Contains(d.AgentPorts, u.Port()) {
		return false
	}
	ip := net.ParseIP(u.Hostname())
	if u.Hostname() == "localhost" || u.Hostname() == "" || ip.IsLoopback() || ip.IsUnspecified() {
		return true
	}
	own, _ := net.InterfaceAddrs() // after an error, only loopback counts
	return slices.ContainsFunc(own, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(ip)
	})
}
