package consulproxy

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"ringkv/gateway/handlers/consulapi"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/base/reqtrace"
)

// This file sends short requests to the agent, and recognizes a connection that it refuses.

// errRefused says that the agent has refused a connection. It has not read the request.
var errRefused = errors.New("the agent accepts no more connections")

// newTransport returns the transport of all requests of the proxy. It keeps idle connections, since a gateway
// that opened one for each request would run out of ports.
func newTransport(base *http.Transport) *http.Transport {
	t := base.Clone()
	t.DisableCompression = true // the client and Consul negotiate compression themselves
	t.ResponseHeaderTimeout = consulapi.MaxWait + time.Minute
	t.MaxConnsPerHost, t.MaxIdleConnsPerHost, t.IdleConnTimeout = 0, shortConnections, 10*time.Second
	dial := t.DialContext
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	t.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return newAgentConn(conn), nil
	}
	return t
}

// An agentConn fails with errRefused if the agent refuses it. The agent then sends a 429 and hangs up, without
// waiting for a request. Depending on which side is quicker, net/http would take that for a response, for
// unsolicited bytes, or for a broken pipe. And other responses have that status, too: that of a service in the
// state "warning", for one.
type agentConn struct {
	net.Conn
	reader    *bufio.Reader
	isRefused func() bool // waits for the agent's first bytes
	readErr   error       // why those couldn't be read
}

func newAgentConn(conn net.Conn) *agentConn {
	c := &agentConn{Conn: conn, reader: bufio.NewReaderSize(conn, 512)}
	c.isRefused = sync.OnceValue(func() bool {
		_, c.readErr = c.reader.Peek(1)
		first, _ := c.reader.Peek(c.reader.Buffered()) // the agent sends its refusal in one piece
		return bytes.HasPrefix(first, []byte("HTTP/1.1 429 ")) &&
			bytes.Contains(first, []byte("too many concurrent connections"))
	})
	return c
}

// Read implements net.Conn.
func (c *agentConn) Read(b []byte) (int, error) {
	if c.isRefused() {
		return 0, errRefused
	} else if c.readErr != nil {
		return 0, c.readErr
	}
	return c.reader.Read(b)
}

// Write implements net.Conn.
func (c *agentConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if err != nil && c.isRefused() { // this doesn't wait, since the connection is broken
		err = errRefused
	}
	return n, err
}

// sendShort sends a request that doesn't block. While the agent refuses connections, it frees some, and tries again.
func (p *Proxy) sendShort(r *http.Request) (*http.Response, error) {
	ctx, end := r.Context(), p.connections.beginShort()
	defer reqtrace.Waited(ctx, reqtrace.Consul, time.Now())
	for began := time.Now(); ; {
		resp, err := p.transport.RoundTrip(r)
		if errors.Is(err, errRefused) {
			p.connections.refused()
			poll.Pause(ctx, shedTime)
			if r = rewound(r); r != nil && ctx.Err() == nil && time.Since(began) < stallTime {
				continue
			}
		}
		return finally(ctx, end, resp, err)
	}
}

// rewound returns a request that can be sent in place of r, which was sent. It returns nil if the body is gone.
func rewound(r *http.Request) *http.Request {
	if r.Body == nil || r.Body == http.NoBody {
		return r
	} else if r.GetBody == nil {
		return nil
	}
	body, err := r.GetBody()
	if err != nil {
		return nil
	}
	again := r.WithContext(r.Context()) // a shallow copy
	again.Body = body
	return again
}

// setBody gives r a body that can be sent again.
func setBody(r *http.Request, body []byte) {
	r.Body = io.NopCloser(bytes.NewReader(body))
	r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
}

// finally returns the result of a round trip, and calls done once its connection is free: after an error, when the
// body is closed, or when the request's context ends.
func finally(ctx context.Context, done func(), resp *http.Response, err error) (*http.Response, error) {
	if err != nil {
		done()
		return nil, err
	}
	stop := context.AfterFunc(ctx, done)
	resp.Body = &trackedBody{resp.Body, func() {
		if stop() {
			done()
		}
	}}
	return resp, nil
}

type trackedBody struct {
	io.ReadCloser
	done func()
}

// Close implements io.Closer.
func (b *trackedBody) Close() error {
	defer b.done()
	return b.ReadCloser.Close()
}

// maxDiscarded is how much of an unwanted response is read, so that its connection serves again.
const maxDiscarded = 1 << 20

func discard(resp *http.Response) {
	_, _ = io.CopyN(io.Discard, resp.Body, maxDiscarded) // after an error, the connection is closed
	_ = resp.Body.Close()
}
