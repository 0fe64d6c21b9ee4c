package client

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"

	"ringkv/deploy/ringkv/internal/output"
)

// This file has what a reverse proxy in front of the gateway makes necessary.

// Every request asks for the end marker of httpapi.StartLines, whose package would link the HTTP server.
const (
	endMarkerHeader = "Ringkv-End-Marker"
	endMarker       = `{"end":true}`
)

// agentHeader is in all responses of Consul's API.
const agentHeader = "X-Consul-Default-Acl-Policy"

// isEndMarker allows for the spaces that /du sends as keep-alives.
func isEndMarker(line []byte) bool { return string(bytes.TrimSpace(line)) == endMarker }

// proxyFailure returns the failure for a response without problem details if a proxy has made it, and otherwise nil.
// Of these statuses, a gateway sends two as plain text: 413 below /v1/, and 503 from a health check.
func (c *Client) proxyFailure(r Request, resp *http.Response) *Failure {
	if resp.StatusCode == http.StatusNotFound && resp.Header.Get("X-Consul-Index") == "" {
		return c.foreignNotFound(r)
	} else if resp.Header.Get(agentHeader) != "" { // the gateway has forwarded Consul's response
		return nil
	}
	isText := strings.HasPrefix(resp.Header.Get("Content-Type"), "text/plain")
	// After 502 to 504 the outcome is unknown: some proxies send even 503 for a connection that broke after the request.
	f, cause := &Failure{Status: resp.StatusCode, FromProxy: true, Transient: c.reached.Load()}, ""
	switch status := resp.StatusCode; {
	case status == http.StatusBadGateway, status == http.StatusServiceUnavailable && !(isText && r.Path == healthPath):
		cause = "it can't reach a gateway, or has lost the connection. Check that the gateway runs, and passes the " +
			"proxy's health check"
	case status == http.StatusGatewayTimeout:
		cause = "the gateway hasn't responded within the proxy's timeout. Check the gateway, or raise that timeout " +
			"(nginx: proxy_read_timeout, HAProxy: timeout server)"
	case status == http.StatusRequestEntityTooLarge && !(isText && strings.HasPrefix(r.Path, "/v1/")):
		cause = fmt.Sprintf("it takes no request of %d bytes. Raise its limit (nginx: client_max_body_size)", len(r.Body))
		f.Transient, f.NoEffect = false, true
	default:
		return nil
	}
	f.Detail = fmt.Sprintf("the proxy at %s responds with %q: %s", c.hosts(), resp.Status, cause)
	return f
}

// foreignNotFound returns the failure for a 404 that isn't a gateway's. It says nothing about keys or routes: some
// proxies drop their route while no gateway is healthy.
func (c *Client) foreignNotFound(r Request) *Failure {
	return &Failure{Status: http.StatusNotFound, FromProxy: true, NoEffect: true, Transient: c.reached.Load(),
		Detail: fmt.Sprintf("%s responds with 404 to %s, and is no gateway of ringkv, but perhaps a Consul "+
			"agent, or a proxy without a healthy gateway: check the proxy's gateways, or name a gateway with %s",
			c.hosts(), output.Printable(r.Path+r.Key), c.names.address())}
}

// LacksRoute reports whether err is ringkv's own 404, such as a node's for a route that only gateways have.
func LacksRoute(err error) bool {
	f := FailureOf(err)
	return f.Status == http.StatusNotFound && !f.FromProxy
}

// adviceOnHTTP10 replaces the 505 of a gateway that hasn't seen endMarkerHeader.
const adviceOnHTTP10 = "a proxy speaks HTTP/1.0 to the gateway, and drops the header " + endMarkerHeader + ". Have the " +
	"proxy pass that header, or use HTTP/1.1 (nginx: proxy_http_version 1.1). Every proxy on the gateway's machine must " +
	"also add X-Forwarded-For, or else the gateway needs -trust-loopback=false, since the proxy's clients would count as local"
