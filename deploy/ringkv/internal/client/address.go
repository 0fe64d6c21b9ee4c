package client

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/output"
	library "ringkv/gateway/client"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
)

// This file chooses the gateway of a command. The library applies Consul's environment variables to it.

// DefaultGateway is the address of last resort.
const DefaultGateway = "localhost:8001"

// Defaults are the addresses that Connect assumes. Tests use ports of their own.
type Defaults struct {
	Gateway    string
	AgentPorts []string // the ports of a Consul agent on this machine
}

// Connect returns a client of the gateway at address, the value of -gateway, with the token from the environment. If
// address is empty, it uses CONSUL_HTTP_ADDR, so that ringkv works on the same keys as `consul kv`. If that variable is
// empty or names a Consul agent, it uses the default gateway.
func (d Defaults) Connect(console *output.Console, address string) (*Client, error) {
	token, err := settings.ClientToken()
	if err != nil {
		return nil, err
	}
	if address != "" {
		return New(console, address, token)
	}
	if address = os.Getenv(api.HTTPAddrEnvName); address != "" {
		if c, err := d.fromConsulAddress(console, address, token); c != nil || err != nil {
			return c, err
		}
	}
	// CONSUL_HTTP_SSL is meant for the agent in this case. Plain HTTP is safe for the token, since
	// the default gateway is on this machine.
	return clientOf(console, settingNames{}, map[string]string{gatewayVariable: d.Gateway, api.HTTPSSLEnvName: ""}, token)
}

// fromConsulAddress returns a client of what CONSUL_HTTP_ADDR names, or nil if that is an agent.
func (d Defaults) fromConsulAddress(console *output.Console, address, token string) (*Client, error) {
	if strings.HasPrefix(address, "unix://") { // gateways don't listen on sockets
		return nil, nil
	}
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	u, err := url.Parse(address)
	if err != nil {
		u = new(url.URL) // clientOf reports that, without the password
	}
	path, at, isPast := strings.Cut(u.Path, "/at/")
	variables := map[string]string{gatewayVariable: ""}
	if isPast {
		u.Path = path
		variables[api.HTTPAddrEnvName] = u.String()
	}
	c, err := clientOf(console, settingNames{}, variables, token)
	found := nobody
	if err == nil {
		c.origin = " (from " + api.HTTPAddrEnvName + ")"
		found = c.probe()
	}
	switch {
	case found == agent:
		return nil, nil
	case found == nobody && d.isLocalAgent(u): // the gateway is needed most while Consul is down
		console.Hint("%s names %s, which seems to be a Consul agent that can't be reached: asking the "+
			"gateway at %s", api.HTTPAddrEnvName, u.Host, d.Gateway)
		return nil, nil
	case found == stranger: // it may still pass /v1/kv/ on to Consul
		c.refusal = c.foreignNotFound(Request{Path: statusPath})
	case isPast:
		console.Hint("ignoring /at/%s in %s: this command works on the present keys", output.Printable(at),
			api.HTTPAddrEnvName)
	}
	return c, err // a gateway that is down is no reason to work on another cluster
}

// New returns a client of the gateway at address, with or without a scheme and a port. It may be a list.
func New(console *output.Console, address, token string) (*Client, error) {
	names := settingNames{addressFlag: "-gateway"}
	return clientOf(console, names, map[string]string{names.addressFlag: address}, token)
}

// clientOf returns the client that the environment describes, with some of its variables overridden.
func clientOf(console *output.Console, names settingNames, overrides map[string]string, token string) (*Client, error) {
	overrides[api.HTTPTokenEnvName], overrides[api.HTTPTokenFileEnvName] = "", "" // a pipe can be read only once
	l, err := library.FromRenamedEnv(func(name string) string {
		if value, ok := overrides[name]; ok {
			return value
		}
		return os.Getenv(name)
	}, names.of)
	if err != nil {
		return nil, err
	}
	return wrap(console, l, names, token, settings.ClientToken)
}

// wrap returns a client with the address and the TLS settings of l.
func wrap(console *output.Console, l *library.Client, names settingNames, token string,
	readToken func() (string, error)) (*Client, error) {
	c := &Client{Console: console, library: l, names: names, token: token, readToken: readToken}
	for address := range strings.SplitSeq(l.Address, ",") {
		u, err := url.Parse(address)
		if err != nil {
			return nil, errors.Unwrap(err) // without the URL, which may have a password
		}
		u.Path, _, _ = strings.Cut(u.Path, "/as/")
		c.urls = append(c.urls, *u)
	}
	c.address = c.join(func(u url.URL) string { return strings.ReplaceAll(u.String(), ",", "%2C") })
	transport := l.HTTP.Transport.(*http.Transport)
	transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return machine.Of(ctx).Dial(ctx, &net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}, network, addr)
	}
	transport.ResponseHeaderTimeout = IdleTimeout
	transport.MaxIdleConnsPerHost = Concurrency
	transport.DisableCompression = true // a proxy that compresses changes ETags, and holds the lines of a stream back
	c.HTTP.Transport = transport
	return c, nil
}

// ReadAsMachine restores the /as/MACHINE of the address, if it had one. Reads then show the rollouts that have reached
// that machine, so they are no basis for a write or a backup. No request may be under way.
func (c *Client) ReadAsMachine() { c.address = c.library.Address }

// SetHeaderTimeout replaces IdleTimeout for the header of responses. No request may be under way.
func (c *Client) SetHeaderTimeout(d time.Duration) {
	if transport, ok := c.HTTP.Transport.(*http.Transport); ok {
		transport.ResponseHeaderTimeout = d
	}
}

// String names the gateways for people, without a password.
func (c *Client) String() string {
	return c.join(func(u url.URL) string { return u.Scheme + "://" + u.Host + strings.TrimSuffix(u.Path, "/") }) + c.origin
}

// hosts is String without schemes and paths.
func (c *Client) hosts() string { return c.join(func(u url.URL) string { return u.Host }) + c.origin }

// join returns a list with a text for each gateway.
func (c *Client) join(text func(url.URL) string) string {
	texts := make([]string, len(c.urls))
	for i, u := range c.urls {
		texts[i] = text(u)
	}
	return strings.Join(texts, ",")
}
