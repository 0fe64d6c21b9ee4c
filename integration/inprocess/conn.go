package inprocess

import (
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// window is how many bytes may be on their way before a writer waits.
const window = 4 << 20

// A conn is one end of a connection. The mutex of its network guards it.
type conn struct {
	host          *host
	local, remote netip.AddrPort
	dialled       bool // and not accepted
	in, out       *pipe

	closed                      bool
	asksHistory                 bool // the next write is a node's query for history: see traceBackfills
	readDeadline, writeDeadline time.Time
	busyUntil                   time.Time // when the last byte that was written leaves
}

// A pipe is one direction of a connection.
type pipe struct {
	segments  []segment
	size      int  // of all segments
	abandoned bool // the reader has closed its end
	reset     bool
	changed   *sync.Cond
}

// A segment is the bytes of one write. One without bytes is the end of the stream.
type segment struct {
	data    []byte
	arrives time.Time
}

// wait returns when the pipe may have changed, or at the earliest of the times that aren't zero.
func (p *pipe) wait(times ...time.Time) {
	if times = slices.DeleteFunc(times, time.Time.IsZero); len(times) > 0 {
		defer time.AfterFunc(time.Until(slices.MinFunc(times, time.Time.Compare)), func() {
			p.changed.L.Lock()
			defer p.changed.L.Unlock()
			p.changed.Broadcast()
		}).Stop()
	}
	p.changed.Wait()
}

func (p *pipe) send(data []byte, arrives time.Time) {
	p.segments = append(p.segments, segment{data, arrives})
	p.size += len(data)
	p.changed.Broadcast()
}

// receive moves the bytes that have arrived to b.
func (p *pipe) receive(b []byte) (n int) {
	for n < len(b) && len(p.segments) > 0 && len(p.segments[0].data) > 0 && isPast(p.segments[0].arrives) {
		first := &p.segments[0]
		copied := copy(b[n:], first.data)
		if n, first.data = n+copied, first.data[copied:]; len(first.data) == 0 {
			p.segments = p.segments[1:]
		}
	}
	if p.size >= window {
		p.changed.Broadcast()
	}
	p.size -= n
	return n
}

func isPast(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

// link returns the direction in which c writes.
func (c *conn) link() link { return link{c.local.Addr(), c.remote.Addr()} }

// isHeldLocked reports whether a write can't reach the other end, or its response can't come back.
func (c *conn) isHeldLocked() bool {
	return c.host.isHeldLocked(c.link()) || c.host.isHeldLocked(link{c.remote.Addr(), c.local.Addr()})
}

func (c *conn) fail(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

func (c *conn) Read(b []byte) (int, error) {
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	for {
		var arrives time.Time
		if len(c.in.segments) > 0 && !c.host.isHeldLocked(link{c.remote.Addr(), c.local.Addr()}) {
			arrives = c.in.segments[0].arrives
		}
		switch {
		case c.closed:
			return 0, c.fail("read", net.ErrClosed)
		case isPast(c.readDeadline):
			return 0, c.fail("read", os.ErrDeadlineExceeded)
		case c.in.reset:
			return 0, c.fail("read", syscall.ECONNRESET)
		case !isPast(arrives):
			c.in.wait(arrives, c.readDeadline)
		case len(c.in.segments[0].data) == 0:
			return 0, io.EOF
		default:
			return c.in.receive(b), nil
		}
	}
}

func (c *conn) Write(b []byte) (n int, err error) {
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	asksHistory := c.asksHistory
	c.asksHistory = false
	for n < len(b) {
		switch {
		case c.closed:
			return n, c.fail("write", net.ErrClosed)
		case isPast(c.writeDeadline):
			return n, c.fail("write", os.ErrDeadlineExceeded)
		case c.out.reset:
			return n, c.fail("write", syscall.EPIPE)
		case c.out.abandoned && !c.isHeldLocked(): // as with TCP, only the next write learns of it
			c.out.reset = true
			return len(b), nil
		case c.out.size >= window, c.host.backfillsStall && asksHistory:
			c.out.wait(c.writeDeadline)
		default:
			part := b[n:min(len(b), n+window-c.out.size)]
			c.sendLocked(slices.Clone(part))
			n += len(part)
		}
	}
	return n, nil
}

func (c *conn) Close() error {
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	if c.closed {
		return c.fail("close", net.ErrClosed)
	}
	c.closeLocked()
	return nil
}

func (c *conn) closeLocked() {
	c.closed, c.in.abandoned = true, true
	delete(c.host.conns, c)
	c.sendLocked(nil)
	c.in.changed.Broadcast()
}

// reset makes both ends of the connection fail.
func (c *conn) reset() {
	for _, p := range []*pipe{c.in, c.out} {
		p.reset = true
		p.changed.Broadcast()
	}
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

func (c *conn) SetDeadline(t time.Time) error {
	c.setDeadline(&c.readDeadline, c.in, t)
	return c.SetWriteDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.setDeadline(&c.readDeadline, c.in, t)
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.setDeadline(&c.writeDeadline, c.out, t)
	return nil
}

func (c *conn) setDeadline(deadline *time.Time, p *pipe, t time.Time) {
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	*deadline = t
	p.changed.Broadcast()
}
