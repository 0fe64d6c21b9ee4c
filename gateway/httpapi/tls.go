package httpapi

import (
	"bytes"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"os"
	"runtime"
	"sync/atomic"
	"time"
)

// One port serves both plain HTTP and TLS (HTTPS for clients, mutual TLS for peers): the first byte
// of a connection tells them apart. It is sniffed in the first Read and not in Accept, so a slow
// handshake blocks nobody else, and headerTimeout bounds it. A server without a TLSConfig accepts
// plain HTTP only.

// tlsHandshakeByte is the record type of a TLS handshake. Every TLS connection begins with it, and
// no HTTP request does.
const tlsHandshakeByte = 0x16

// OverTLS reports whether a request came over TLS. If so, r.TLS has the client's certificate.
func OverTLS(r *http.Request) bool { return r.TLS != nil }

// setRequestTLS sets r.TLS, since net/http doesn't see that conn terminates TLS.
func (c *conn) setRequestTLS(r *http.Request) {
	if secure := c.secure.Load(); secure != nil {
		r.TLS = new(secure.ConnectionState())
	}
}

// Read returns the client's bytes, decrypted if it speaks TLS. It is for one goroutine at a time.
func (c *conn) Read(b []byte) (int, error) {
	if len(b) == 1 && !c.hijacked && c.delayHangupRead() {
		return 0, os.ErrDeadlineExceeded
	}
	if c.idleSince.Load() != 0 {
		// Right after a response, a read would find nothing. On a busy server, the next request has often come by
		// this goroutine's next turn, which saves a system call.
		runtime.Gosched()
	}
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
	if b[0] != tlsHandshakeByte {
		return n, err
	}
	secure := tls.Server(&tlsTransport{Conn: c.Conn, first: bytes.Clone(b[:n])}, config)
	c.secure.Store(secure)
	return secure.Read(b)
}

// inner returns the *tls.Conn if the client speaks TLS, and the TCP connection otherwise.
func (c *conn) inner() net.Conn {
	if secure := c.secure.Load(); secure != nil {
		return secure
	}
	return c.Conn
}

// Package wire finds Bare by a type assertion.
var _ interface{ Bare() net.Conn } = (*conn)(nil)

// Bare returns the underlying connection to a handler that has hijacked c, because net.Buffers uses
// writev only on a *net.TCPConn. If the client speaks TLS, it is a *tls.Conn, whose writes set
// their own deadlines: see tlsTransport. The caller must still close c, so that the listener knows.
func (c *conn) Bare() net.Conn {
	inner := c.inner()
	if secure, ok := inner.(*tls.Conn); ok {
		secure.NetConn().(*tlsTransport).hijacked.Store(true)
	}
	return inner
}

// closeNotifyTimeout bounds sending the TLS close_notify alert. It is short because the goroutine
// that closes a connection may be blocking others.
const closeNotifyTimeout = 10 * time.Millisecond

// close closes the connection.
func (c *conn) close() error {
	secure := c.secure.Load()
	if secure == nil {
		return c.Conn.Close()
	}
	secure.NetConn().(*tlsTransport).hijacked.Store(false)
	_ = c.Conn.SetWriteDeadline(time.Now().Add(closeNotifyTimeout)) // fails only if already closed
	return secure.Close()
}

// A tlsTransport is the TCP connection underneath TLS. Any failed write, even a timeout, breaks a
// TLS connection permanently. So on a hijacked connection, which must outlive any one request, a
// write may take as long as it needs, provided that it makes progress every stallTimeout.
type tlsTransport struct {
	net.Conn
	first    []byte      // the bytes that were read to detect TLS
	hijacked atomic.Bool // set by Bare: writes time out only if they stall
}

const stallTimeout = 5 * time.Second

// Read implements net.Conn.
func (c *tlsTransport) Read(b []byte) (int, error) {
	if len(c.first) > 0 {
		n := copy(b, c.first)
		c.first = c.first[n:]
		return n, nil
	}
	return c.Conn.Read(b)
}

// Write implements net.Conn.
func (c *tlsTransport) Write(b []byte) (n int, err error) {
	if !c.hijacked.Load() {
		return c.Conn.Write(b)
	}
	for {
		if err := c.Conn.SetWriteDeadline(time.Now().Add(stallTimeout)); err != nil {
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
func (c *tlsTransport) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }

// SetWriteDeadline ignores the deadlines of package tls and of the caller of Bare. net/http sets
// its own directly on the TCP connection.
func (c *tlsTransport) SetWriteDeadline(time.Time) error { return nil }
