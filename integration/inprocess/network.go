package inprocess

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"
)

const (
	// latency is how long bytes take in one direction. Without it, clients under load would never let time pass.
	latency = 250 * time.Microsecond
	backlog = 4096 // connections that a listener hasn't accepted yet
)

// A network carries TCP connections between hosts, in memory. Each of its waits lets fake time pass.
type network struct {
	mu        sync.Mutex // guards the network and all its hosts, listeners and connections
	listeners map[netip.AddrPort]*listener
	conns     map[*conn]bool // the ends that are open
	faults    map[link]fault
	isolated  map[netip.Addr]bool // all links of these machines are held
	changed   chan struct{}       // closed and replaced whenever a link changes or a host dies
	ports     uint16

	zones          *Zones // nil if all machines are next door; never changes
	crossed        int    // see Cluster.BytesBetweenZones
	backfillsStall bool   // see Cluster.StallBackfills
}

// A link is one direction between two machines.
type link struct{ from, to netip.Addr }

type fault int

const (
	cut  fault = iota + 1 // connections that were dialled over the link are reset, and new ones refused
	held                  // nothing arrives over the link until it is healed
)

func newNetwork() *network {
	return &network{listeners: map[netip.AddrPort]*listener{}, conns: map[*conn]bool{}, faults: map[link]fault{},
		isolated: map[netip.Addr]bool{}, changed: make(chan struct{})}
}

// setFault breaks a link, or heals it if f is 0.
func (n *network) setFault(l link, f fault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults[l] = f
	for c := range n.conns {
		if f == cut && c.dialled && c.link() == l {
			c.reset()
		}
	}
	n.wakeLocked()
}

func (n *network) setIsolated(machine netip.Addr, on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.isolated[machine] = on
	n.wakeLocked()
}

// wakeLocked has all dials, reads and writes look at the faults again.
func (n *network) wakeLocked() {
	close(n.changed)
	n.changed = make(chan struct{})
	for c := range n.conns {
		c.in.changed.Broadcast()
		c.out.changed.Broadcast()
	}
}

func (n *network) isHeldLocked(l link) bool {
	return n.faults[l] == held || n.isolated[l.from] || n.isolated[l.to]
}

// A host is the network as one process sees it. It implements machine.Network.
type host struct {
	*network
	ip   netip.Addr
	dead bool
}

// kill closes the listeners and connections of a host, as the kernel does when a process dies, and allows no new ones.
func (h *host) kill() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.dead = true
	for _, l := range h.listeners {
		if l.host == h {
			l.closeLocked()
		}
	}
	for c := range h.conns {
		if c.host == h {
			c.closeLocked()
		}
	}
	h.wakeLocked() // its dials over a held link end
}

// resolve takes an address without a host for one of h.
func (h *host) resolve(addr string) (netip.AddrPort, error) {
	name, port, err := net.SplitHostPort(addr)
	if err != nil {
		return netip.AddrPort{}, err
	} else if name == "" {
		name = h.ip.String()
	}
	return netip.ParseAddrPort(net.JoinHostPort(name, port))
}

// Listen implements machine.Network.
func (h *host) Listen(addr string) (net.Listener, error) {
	at, err := h.resolve(addr)
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case err != nil:
	case h.dead, at.Addr() != h.ip:
		err = syscall.EADDRNOTAVAIL
	case h.listeners[at] != nil:
		err = syscall.EADDRINUSE
	default:
		h.listeners[at] = &listener{host: h, addr: at, changed: sync.NewCond(&h.mu)}
		return h.listeners[at], nil
	}
	return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: net.TCPAddrFromAddrPort(at), Err: err}
}

// DialContext implements machine.Network.
func (h *host) DialContext(ctx context.Context, _, addr string) (net.Conn, error) {
	to, err := h.resolve(addr)
	if err == nil {
		err = h.handshake(ctx, to.Addr())
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	l := h.listeners[to]
	if err == nil && (h.dead || l == nil || len(l.waiting) == backlog || h.faults[link{h.ip, to.Addr()}] == cut) {
		err = syscall.ECONNREFUSED
	}
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(to), Err: err}
	}
	h.ports++
	from := netip.AddrPortFrom(h.ip, 1<<15|h.ports)
	up, down := &pipe{changed: sync.NewCond(&h.mu)}, &pipe{changed: sync.NewCond(&h.mu)}
	client := &conn{host: h, local: from, remote: to, in: down, out: up, dialled: true}
	server := &conn{host: l.host, local: to, remote: from, in: up, out: down}
	h.conns[client], h.conns[server] = true, true
	l.waiting = append(l.waiting, server)
	l.changed.Signal()
	return client, nil
}

// handshake waits for a round trip to another machine.
func (h *host) handshake(ctx context.Context, to netip.Addr) error {
	for {
		var done <-chan time.Time
		h.mu.Lock()
		if h.dead || (!h.isHeldLocked(link{h.ip, to}) && !h.isHeldLocked(link{to, h.ip})) {
			delay, _ := h.zones.delay(link{h.ip, to})
			done = time.After(2 * (latency + delay))
		}
		changed := h.changed
		h.mu.Unlock()
		select {
		case <-done:
			return nil
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

type listener struct {
	host    *host
	addr    netip.AddrPort
	waiting []*conn
	closed  bool
	changed *sync.Cond
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

func (l *listener) Accept() (net.Conn, error) {
	l.host.mu.Lock()
	defer l.host.mu.Unlock()
	for !l.closed && len(l.waiting) == 0 {
		l.changed.Wait()
	}
	if l.closed {
		return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.Addr(), Err: net.ErrClosed}
	}
	next := l.waiting[0]
	l.waiting = l.waiting[1:]
	return next, nil
}

func (l *listener) Close() error {
	l.host.mu.Lock()
	defer l.host.mu.Unlock()
	if l.closed {
		return &net.OpError{Op: "close", Net: "tcp", Addr: l.Addr(), Err: net.ErrClosed}
	}
	l.closeLocked()
	return nil
}

func (l *listener) closeLocked() {
	l.closed = true
	delete(l.host.listeners, l.addr)
	for _, c := range l.waiting {
		c.reset()
	}
	l.changed.Broadcast()
}
