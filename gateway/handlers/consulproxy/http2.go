package consulproxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// This file connects to an agent with HTTPS. Such an agent speaks HTTP/2, so hundreds of requests share a connection.
// When it refuses a connection, it gives the TLS handshake 10 ms, sends its 429 as HTTP/1.1 all the same, and hangs up.

const (
	handshakeTimeout = 10 * time.Second
	// greetingTime bounds the wait for the first bytes of HTTP/2. An agent sends them at once, but a proxy in front of
	// it may wait for the client's.
	greetingTime = time.Second
)

var errNoHTTP2 = errors.New("the agent doesn't speak HTTP/2")

// An httpsTransport uses HTTP/2 until a server declines that, and fails with errRefused if the agent refuses a connection.
type httpsTransport struct {
	http1, http2 *http.Transport
	declined     atomic.Bool
	// connecting is held by the request that is getting a connection. Otherwise each request of a burst would dial one,
	// and together they would reach the agent's limit.
	connecting chan struct{}
}

func newHTTPSTransport(base *http.Transport) *httpsTransport {
	t := &httpsTransport{http1: newTransport(base), http2: newTransport(base), connecting: make(chan struct{}, 1)}
	// net/http would hide the first bytes within TLS. So it gets a decrypted connection, which it takes for a plain one.
	t.http2.Protocols = new(http.Protocols)
	t.http2.Protocols.SetHTTP2(true)
	t.http2.Protocols.SetUnencryptedHTTP2(true)
	t.http2.DialTLSContext = t.dial
	return t
}

func (t *httpsTransport) isMultiplexed() bool { return !t.declined.Load() }

// RoundTrip implements http.RoundTripper.
func (t *httpsTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if t.declined.Load() {
		return t.http1.RoundTrip(r)
	}
	select {
	case t.connecting <- struct{}{}:
	case <-r.Context().Done():
		return nil, context.Cause(r.Context())
	}
	connected := sync.OnceFunc(func() { <-t.connecting })
	defer connected()
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected() }}
	resp, err := t.http2.RoundTrip(r.WithContext(httptrace.WithClientTrace(r.Context(), trace)))
	if errors.Is(err, errNoHTTP2) {
		t.declined.Store(true)
		connected()
		if again := rewound(r); again != nil {
			return t.http1.RoundTrip(again)
		}
	}
	return resp, err
}

// dial returns a connection that the agent has accepted. No request has been sent if it fails.
func (t *httpsTransport) dial(ctx context.Context, network, address string) (net.Conn, error) {
	plain, err := t.http1.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	config := cmp.Or(t.http1.TLSClientConfig, new(tls.Config)).Clone()
	host, _, _ := net.SplitHostPort(address) // net/http always adds a port
	config.ServerName, config.NextProtos = cmp.Or(config.ServerName, host), []string{"h2", "http/1.1"}
	conn, err := awaitGreeting(ctx, tls.Client(plain, config))
	if err != nil {
		_ = plain.Close() // it is given up either way
	}
	for _, hangup := range []error{io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE} {
		if errors.Is(err, hangup) {
			return nil, errRefused
		}
	}
	return conn, err
}

// awaitGreeting makes the TLS handshake, and waits for the agent's first bytes.
func awaitGreeting(ctx context.Context, secure *tls.Conn) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if err := secure.HandshakeContext(ctx); err != nil {
		return nil, err
	} else if secure.ConnectionState().NegotiatedProtocol != "h2" {
		return nil, errNoHTTP2
	}
	conn := newAgentConn(secure)
	_ = conn.SetReadDeadline(time.Now().Add(greetingTime)) // if this fails, so does the read
	switch _, err := conn.reader.Peek(1); {
	case errors.Is(err, os.ErrDeadlineExceeded):
	case isLocalAlert(err): // the 10 ms ended before the 429 was sent, so the next record can't be decrypted
		return nil, errRefused
	case err != nil:
		return nil, err
	case conn.isRefused():
		return nil, errRefused
	}
	return conn, conn.SetReadDeadline(time.Time{})
}

func isLocalAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "local error"
}
