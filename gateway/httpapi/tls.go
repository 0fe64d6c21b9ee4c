package httpapi

import (
	"bytes"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"
)

// One port takes both plain HTTP and TLS: the first byte of a connection tells them apart. The server
// looks at it when it reads the first request. So a client that is slow to shake hands holds up
// nobody, and has headerTimeout for it. A server without a TLSConfig takes plain HTTP only.

// firstOfTLS begins each TLS connection, and no request: it is the type of a handshake's record.
const firstOfTLS = 0x16

// OverTLS reports whether a request came over TLS. If so, r.TLS has the client's certificate.
func OverTLS(r *http.Request) bool { return r.TLS != nil }

// noteTLS sets r.TLS, since net/http doesn't know what conn does.
func (c *conn) noteTLS(r *http.Request) {
	if secure := c.secure.Load(); secure != nil {
		r.TLS = new(secure.ConnectionState())
	}
}

// Read reads what the client says. It is for one goroutine at a time.
func (c *conn) Read(b []byte) (int, error) {
	n, err := c.read(b)
	return c.head.measure(b[:n], err)
}

func (c *conn) read(b []byte) (int, error) {
	if secure := c.secure.Load(); secure != nil {
		return secure.Read(b)
	}
	n, err := c.Conn.Read(b)
	if n == 0 || c.tls == nil {
		return n, err
	}
	config := c.tls
	c.tls = nil // the first byte decides
	if b[0] != firstOfTLS {
		return n, err
	}
	secure := tls.Server(&carrier{Conn: c.Conn, first: bytes.Clone(b[:n])}, config)
	c.secure.Store(secure)
	return secure.Read(b)
}

// inner returns the connection without what this package adds.
func (c *conn) inner() net.Conn {
	if secure := c.secure.Load(); secure != nil {
		return secure
	}
	return c.Conn
}

// Bare returns the connection without what this package adds, for one who has taken this one over
// from net/http: net.Buffers go out in one call through a *net.TCPConn only. If the client speaks
// TLS, it is a *tls.Conn, whose writes have deadlines of their own: see carrier. This one has to be
// closed all the same, so that the listener knows.
func (c *conn) Bare() net.Conn {
	inner := c.inner()
	if secure, ok := inner.(*tls.Conn); ok {
		secure.NetConn().(*carrier).patient.Store(true)
	}
	return inner
}

// farewellTime is how long a TLS connection that ends tries to tell the client so. Who closes it may
// hold up others.
const farewellTime = 10 * time.Millisecond

// close closes the connection.
func (c *conn) close() error {
	secure := c.secure.Load()
	if secure == nil {
		return c.Conn.Close()
	}
	secure.NetConn().(*carrier).patient.Store(false)
	_ = c.Conn.SetWriteDeadline(time.Now().Add(farewellTime)) // it fails if the connection is gone
	return secure.Close()
}

// A carrier is the connection under TLS. After a write that failed, if only for lack of time, TLS
// can't go on. So if the connection is to outlast a request, the client has all the time that it
// needs, as long as it takes some bytes every recordTime.
type carrier struct {
	net.Conn
	first   []byte      // was read before it was known that this is TLS
	patient atomic.Bool // the connection is to outlast a request
}

const recordTime = 5 * time.Second

// Read implements net.Conn.
func (c *carrier) Read(b []byte) (int, error) {
	if len(c.first) > 0 {
		n := copy(b, c.first)
		c.first = c.first[n:]
		return n, nil
	}
	return c.Conn.Read(b)
}

// Write implements net.Conn.
func (c *carrier) Write(b []byte) (n int, err error) {
	if !c.patient.Load() {
		return c.Conn.Write(b)
	}
	for {
		if err := c.Conn.SetWriteDeadline(time.Now().Add(recordTime)); err != nil {
			return n, err
		}
		more, err := c.Conn.Write(b[n:])
		n += more
		if err == nil || more == 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
}

// SetDeadline implements net.Conn. See SetWriteDeadline.
func (c *carrier) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }

// SetWriteDeadline does nothing, since package tls calls it, and whoever has called Bare. The
// deadlines of net/http go to the connection itself.
func (c *carrier) SetWriteDeadline(time.Time) error { return nil }
