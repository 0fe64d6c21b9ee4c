package httpapi

import (
	"net"
	"net/http"
	"time"

	"ringkv/gateway/internal/clients"
	"ringkv/hashring/poll"
)

// This file keeps one client from taking all connections of a listener, and all connections from taking more memory
// than there is. blocking.go has the share of blocking queries.

const (
	// waitingBytes is the memory that a blocking query is counted with. Any other connection counts half.
	waitingBytes = 60_000
	// spareConns is the number of connections that are allowed whatever memory the blocking queries take.
	spareConns = 512
)

var errManyRequests = Overloaded.WithDetail("this client has too many requests under way here: send fewer at a time")

// addressOf returns the IP address of a connection's peer.
func addressOf(c net.Conn) string {
	host, _, _ := net.SplitHostPort(c.RemoteAddr().String()) // empty unless it is TCP
	return host
}

// beginRequest counts a request for its client. The caller calls endRequest.
func (c *conn) beginRequest(r *http.Request) {
	userAgent := ""
	if values := r.Header["User-Agent"]; len(values) > 0 {
		userAgent = values[0]
	}
	c.requester = c.sender.Identify(userAgent, TokenOf(r))
	c.isOverShare = c.requester.Requests.Add(1) > c.of.requestShare.Load()
}

// endRequest ends the count of beginRequest, and the grants of a large body. It may be called twice.
func (c *conn) endRequest() {
	if c.requester != nil {
		c.requester.Requests.Add(-1)
		c.requester = nil
	}
	c.grants.release()
}

// checkShare refuses a request whose client has nearly all connections busy. Otherwise none would be idle, and a new
// client would have to wait for one.
func (c *conn) checkShare() error {
	if !c.isOverShare {
		return nil
	}
	c.of.connLimit.Reached()
	c.idleSince.Store(time.Now().UnixNano()) // it may be evicted while its body is drained
	poll.Wake(c.of.room)
	return errManyRequests
}

// maxConnsLocked returns how many connections may be open besides the blocking queries that there are now.
func (l *listener) maxConnsLocked() int {
	most := min(l.max, l.maxFiles-len(l.waiting))
	if l.memoryPlaces > 0 {
		most = min(most, spareConns+2*(l.memoryPlaces-len(l.waiting)))
	}
	return most
}

// updateShareLocked is called when the number of blocking queries has changed.
func (l *listener) updateShareLocked() {
	most := l.maxConnsLocked()
	l.requestShare.Store(int64(max(clients.ShareOf(most), min(most, minRequestShare))))
}

// minRequestShare is the number of requests that a client may always have, as far as there are connections for them.
const minRequestShare = 16

// shedForMemory closes an idle connection if the connections take too much memory. One that begins to wait takes as
// much more as that frees.
func (l *listener) shedForMemory() {
	l.mu.Lock()
	isOver := l.memoryPlaces > 0 && len(l.conns) > spareConns+2*(l.memoryPlaces-len(l.waiting))
	l.mu.Unlock()
	if isOver {
		l.connLimit.Reached()
		l.evict()
	}
}

// evictionRank orders idle connections: those of the client with the most connections go first, and of those the one
// that has been idle for longest. So a client that leaks connections loses its own.
type evictionRank struct{ clientConns, idleSince int64 }

func (c *conn) evictionRank() evictionRank {
	client := c.sender.Client()
	return evictionRank{client.Connections() - client.Waiting.Load(), c.idleSince.Load()}
}

func (r evictionRank) before(other evictionRank) bool {
	if r.clientConns != other.clientConns {
		return r.clientConns > other.clientConns
	}
	return r.idleSince < other.idleSince
}
