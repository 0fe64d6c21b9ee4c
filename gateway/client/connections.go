package client

import (
	"crypto/tls"
	"net"
	"net/http"
	"sync"
)

// This file keeps requests off connections that have gone silent, as after the failover of a proxy.

// newTransport returns a copy of http.DefaultTransport that speaks only HTTP/1.1. There, a request that times out takes
// its connection with it. With HTTP/2, the next request would use the same one.
func newTransport() *http.Transport {
	t := &http.Transport{Proxy: http.ProxyFromEnvironment}
	if standard, ok := http.DefaultTransport.(*http.Transport); ok {
		t = standard.Clone()
	}
	t.TLSNextProto = map[string]func(string, *tls.Conn) http.RoundTripper{}
	if t.TLSClientConfig != nil {
		t.TLSClientConfig.NextProtos = nil
	}
	return t
}

var defaultTransport = sync.OnceValue(newTransport)

// httpClient returns a copy of the HTTP client to use. It keeps a transport that the program has chosen.
func (c *Client) httpClient() *http.Client {
	sender := *http.DefaultClient
	if c.HTTP != nil {
		sender = *c.HTTP
	}
	if _, isStandard := http.DefaultTransport.(*http.Transport); isStandard && sender.Transport == nil {
		sender.Transport = defaultTransport()
	}
	return &sender
}

// abandon closes a silent connection, which a caller's transport with HTTP/2 would keep. It also closes the idle ones:
// they have probably died with it, and each would cost a retry another timeout.
func (c *Client) abandon(conn net.Conn) {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn() // TLS would wait until it can send an alert
	}
	if conn != nil {
		_ = conn.Close() // the transport may have closed it already
	}
	c.httpClient().CloseIdleConnections()
}
