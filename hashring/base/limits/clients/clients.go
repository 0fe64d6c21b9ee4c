// Package clients tells the HTTP clients of a gateway or node apart, and counts what each of them holds. A client is
// an address with a user agent and a token. That is enough to tell a buggy program from the others. It is no
// authentication: a sender that changes its user agent is another client.
//
//	connection ──► Sender ──► Client ◄── Sender ◄── connection
//
// The package refuses nothing: packages limits and httpapi do, by the rule in ExceedsShare. Start reading at Sender.
package clients

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// shareFactor is how many times as much as is still free a client may hold. So a client that is alone gets 94 % of a
// limit, and a second one 94 % of the rest.
const shareFactor = 16

// ExceedsShare reports whether a client holds too much of something, given how much of that is free.
func ExceedsShare(held, free int64) bool { return held > shareFactor*free }

// ShareOf returns how much of a limit a client gets that is alone, rounded down, but at least 1.
func ShareOf(limit int) int { return max(limit*shareFactor/(shareFactor+1), 1) }

// These are the bytes of a user agent and a token that tell clients apart.
const (
	maxUserAgent = 128
	maxToken     = 512
)

// An identity is what a Client is known by.
type identity struct{ address, userAgent, token string }

// A Client counts what one sender of requests holds. It is safe for concurrent use.
type Client struct {
	id *identity // a pointer, so that no formatting of a Client shows the token

	connections atomic.Int64

	Waiting  atomic.Int64 // blocking queries and streams
	Requests atomic.Int64 // other requests in flight
	Memory   atomic.Int64 // bytes of -max-inflight
	// SideMemory is the part of Memory that has a lower limit of its own, such as that for large headers.
	SideMemory atomic.Int64
}

// Address returns the client's IP address.
func (c *Client) Address() string { return c.id.address }

// UserAgent returns the client's user agent, which may be any bytes.
func (c *Client) UserAgent() string { return c.id.userAgent }

// Token returns the client's ACL token, which must never be shown.
func (c *Client) Token() string { return c.id.token }

// Connections returns the number of connections whose latest request was the client's.
func (c *Client) Connections() int64 { return c.connections.Load() }

// A Table has the clients that have a connection. The zero Table is empty. It is safe for concurrent use.
type Table struct {
	// Watched is the number of keys and folders that these clients are waiting for.
	Watched atomic.Int64

	trimWatches atomic.Pointer[func(keep int)]

	mu      sync.Mutex // guards clients, and changes of Client.connections and of the Senders
	clients map[identity]*Client
}

// OnTrimUnusedWatches sets the function that carries out TrimUnusedWatches. It must not block.
func (t *Table) OnTrimUnusedWatches(trim func(keep int)) { t.trimWatches.Store(&trim) }

// TrimUnusedWatches ends all but keep of the watches that have outlived their clients.
func (t *Table) TrimUnusedWatches(keep int) {
	if trim := t.trimWatches.Load(); trim != nil {
		(*trim)(keep)
	}
}

// All returns the clients in no order.
func (t *Table) All() []*Client {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.clients))
}

// A Sender knows the client of one connection. That may change with each request, as behind a proxy.
type Sender struct {
	table  *Table
	client atomic.Pointer[Client]
	closed bool
}

// Connect returns the Sender of a new connection, which the caller closes. Until the first request, its client has
// only an address.
func (t *Table) Connect(address string) *Sender {
	s := &Sender{table: t}
	s.become(identity{address: address})
	return s
}

// Client returns the client of the latest request.
func (s *Sender) Client() *Client { return s.client.Load() }

// Identify returns the client of a request that begins. It takes no lock if that is the client of the last request.
func (s *Sender) Identify(userAgent, token string) *Client {
	last := s.Client()
	id := identity{last.id.address, userAgent[:min(len(userAgent), maxUserAgent)], token[:min(len(token), maxToken)]}
	if id == *last.id {
		return last
	}
	s.become(id)
	return s.Client()
}

func (s *Sender) become(id identity) {
	t := s.table
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.closed {
		return
	}
	c := t.clients[id]
	if c == nil {
		// The strings may be parts of a long request line.
		c = &Client{id: &identity{id.address, strings.Clone(id.userAgent), strings.Clone(id.token)}}
		if t.clients == nil {
			t.clients = map[identity]*Client{}
		}
		t.clients[*c.id] = c
	}
	c.connections.Add(1)
	if last := s.client.Swap(c); last != nil {
		t.disconnectLocked(last)
	}
}

// Close ends the connection's count. It may be called twice.
func (s *Sender) Close() {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	if !s.closed {
		s.closed = true
		s.table.disconnectLocked(s.Client())
	}
}

func (t *Table) disconnectLocked(c *Client) {
	if c.connections.Add(-1) == 0 {
		delete(t.clients, *c.id)
	}
}

type contextKey struct{}

// With returns a context for the requests of a connection.
func With(ctx context.Context, s *Sender) context.Context {
	return context.WithValue(ctx, contextKey{}, s)
}

// Of returns the client of a request's context. It returns nil for the program's own work.
func Of(ctx context.Context) *Client {
	if s, ok := ctx.Value(contextKey{}).(*Sender); ok {
		return s.Client()
	}
	return nil
}
