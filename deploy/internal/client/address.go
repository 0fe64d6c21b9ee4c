package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/internal/output"
	"ringkv/gateway/settings"
	"ringkv/hashring/machine"
)

// This file chooses the gateway of a command, and applies Consul's environment variables to it.

// These are variables so that tests can use ports of their own.
var (
	DefaultGateway = "localhost:8001"
	AgentPorts     = []string{"8500", "8501"} // Consul's default ports for HTTP and HTTPS
)

// Connect returns a client of the gateway at address, the value of -gateway, with the token from the environment. If
// address is empty, it uses CONSUL_HTTP_ADDR, so that ringkv works on the same keys as `consul kv`. If that variable is
// empty or names a Consul agent, it uses the default gateway.
func Connect(address string) (*Client, error) {
	token, err := settings.ClientToken()
	if err != nil {
		return nil, err
	}
	if address != "" {
		return New(address, token)
	}
	if address = os.Getenv(api.HTTPAddrEnvName); address != "" {
		if c, err := fromConsulAddress(address, token); c != nil || err != nil {
			return c, err
		}
	}
	// CONSUL_HTTP_SSL is meant for the agent in this case. Plain HTTP is safe for the token, since
	// the default gateway is on this machine.
	return clientOf(&url.URL{Scheme: "http", Host: DefaultGateway}, token)
}

// fromConsulAddress returns a client of what CONSUL_HTTP_ADDR names, or nil if that is an agent.
func fromConsulAddress(address, token string) (*Client, error) {
	if strings.HasPrefix(address, "unix://") { // gateways don't listen on sockets
		return nil, nil
	}
	u, err := parseAddress(address)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", api.HTTPAddrEnvName, err)
	}
	path, at, isPast := strings.Cut(u.Path, "/at/")
	u.Path, _, _ = strings.Cut(path, "/as/") // a machine's own address has only Consul's API
	c, err := clientOf(u, token)
	found := nobody
	if err == nil {
		c.origin = " (from " + api.HTTPAddrEnvName + ")"
		found = c.probe()
	}
	switch {
	case found == agent:
		return nil, nil
	case found == nobody && isLocalAgent(u): // the gateway is needed most while Consul is down
		output.Hint("%s names %s, which seems to be a Consul agent that can't be reached: asking the "+
			"gateway at %s", api.HTTPAddrEnvName, u.Host, DefaultGateway)
		return nil, nil
	case found == stranger: // it may still pass /v1/kv/ on to Consul
		c.refusal = c.foreignNotFound(Request{Path: statusPath})
	case isPast:
		output.Hint("ignoring /at/%s in %s: this command works on the present keys", output.Printable(at),
			api.HTTPAddrEnvName)
	}
	return c, err // a gateway that is down is no reason to work on another cluster
}

// New returns a client of the gateway at address, with or without a scheme and a port.
func New(address, token string) (*Client, error) {
	if _, _, err := net.SplitHostPort(address); err != nil && !strings.Contains(address, "/") {
		address = net.JoinHostPort(strings.Trim(address, "[]"), "8001")
	}
	u, err := parseAddress(address)
	if err != nil {
		return nil, fmt.Errorf("-gateway: %w", err)
	}
	return clientOf(u, token)
}

// parseAddress returns the URL of an address. As for `consul kv`, CONSUL_HTTP_SSL=true selects
// https, even if the address begins with http://.
func parseAddress(address string) (*url.URL, error) {
	text := address
	if !strings.Contains(text, "://") {
		text = "http://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		if at := strings.LastIndex(address, "@"); at >= 0 { // what precedes it may be a password
			return nil, fmt.Errorf("%q is no address such as https://user:password@host:8001. Percent-encode the password, "+
				"or set %s", "…"+address[at:], api.HTTPAuthEnvName)
		}
		return nil, fmt.Errorf("%q is no address such as localhost:8001 or https://host:8001", address)
	}
	secure, err := boolVariable(api.HTTPSSLEnvName, false)
	if secure {
		u.Scheme = "https"
	}
	return u, err
}

func boolVariable(name string, unset bool) (bool, error) {
	value, err := strconv.ParseBool(cmp.Or(os.Getenv(name), strconv.FormatBool(unset)))
	if err != nil {
		return false, fmt.Errorf("%s=%s: want true or false", name, os.Getenv(name))
	}
	return value, nil
}

func clientOf(u *url.URL, token string) (c *Client, err error) {
	if strings.Contains(u.Path+"/", ConsulKV) { // the paths of requests would become a part of the key's name
		return nil, fmt.Errorf("the gateway's address has the path %s: leave out /v1/kv and what follows it",
			output.Printable(u.Path))
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return machine.Of(ctx).Dial(ctx, &net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}, network, addr)
	}
	transport.ResponseHeaderTimeout = IdleTimeout
	transport.MaxIdleConnsPerHost = Concurrency
	transport.DisableCompression = true // a proxy that compresses changes ETags, and holds the lines of a stream back
	// An http:// address may redirect to https, so it gets the TLS settings too. It may never need
	// them, so an error in them is ignored.
	if transport.TLSClientConfig, err = consulTLS(); err != nil && u.Scheme == "https" {
		return nil, err
	}
	if auth := os.Getenv(api.HTTPAuthEnvName); auth != "" && u.User == nil {
		user, password, _ := strings.Cut(auth, ":")
		u.User = url.UserPassword(user, password)
	}
	return &Client{url: *u, token: token, HTTP: http.Client{Transport: transport}}, nil
}

// SetHeaderTimeout replaces IdleTimeout for the header of responses; 0 is no limit. No request may be under way.
func (c *Client) SetHeaderTimeout(d time.Duration) {
	if transport, ok := c.HTTP.Transport.(*http.Transport); ok {
		transport.ResponseHeaderTimeout = d
	}
}

// consulTLS returns the TLS settings that `consul kv` takes from the environment.
func consulTLS() (*tls.Config, error) {
	verify, err := boolVariable(api.HTTPSSLVerifyEnvName, true)
	if err != nil {
		return nil, err
	}
	if err := settings.CheckTLSVariables(); err != nil {
		return nil, err
	}
	config, err := api.SetupTLSConfig(&api.TLSConfig{Address: os.Getenv(api.HTTPTLSServerName),
		CAFile: os.Getenv(api.HTTPCAFile), CAPath: os.Getenv(api.HTTPCAPath),
		CertFile: os.Getenv(api.HTTPClientCert), KeyFile: os.Getenv(api.HTTPClientKey),
		InsecureSkipVerify: !verify})
	if err != nil {
		return nil, fmt.Errorf("set up TLS from %s, %s, %s and %s: %w", api.HTTPCAFile, api.HTTPCAPath,
			api.HTTPClientCert, api.HTTPClientKey, err)
	}
	return config, nil
}

// String names the gateway for people, without a password.
func (c *Client) String() string {
	return c.url.Scheme + "://" + c.url.Host + strings.TrimSuffix(c.url.Path, "/") + c.origin
}
