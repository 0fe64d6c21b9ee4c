package settings

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"ringkv/hashring/base/poll"
)

// This file keeps a program away from a Consul server without a leader, if CONSUL_HTTP_ADDR names several servers.
// Such a server keeps its connections, and still answers stale reads and holds blocking queries, so no error would
// move the program. All of a program's clients of Consul dial through one serverSet, which asks the servers themselves.

const (
	leaderCheckEvery   = 2 * time.Second
	leaderCheckTimeout = 2 * time.Second // for the lookup of the name, and for each round of questions
)

// A leaderState is a server's answer to the question whether it has a leader.
type leaderState int

const (
	noAnswer leaderState = iota
	noLeader
	hasLeader
)

// A serverNetwork reaches the servers behind one name.
type serverNetwork interface {
	// lookUp returns the addresses of the name.
	lookUp(ctx context.Context) ([]netip.Addr, error)
	// dial connects to the first address of the name that accepts, and is not in skip.
	dial(ctx context.Context, skip []netip.Addr) (net.Conn, netip.Addr, error)
	askForLeader(ctx context.Context, server netip.Addr) leaderState
}

// A serverSet dials the servers behind one name, and closes the connections to those that have no leader while another
// has one. Its methods are safe for concurrent use, but only one check may run at a time.
type serverSet struct {
	network serverNetwork
	log     *slog.Logger
	onLeave func() // called after connections were closed

	// suspects had no leader at the last check, while another server had one. That is normal for a moment after an
	// election, so a server is only left at the second such check.
	suspects []netip.Addr

	mu      sync.Mutex   // guards avoided and conns
	avoided []netip.Addr // replaced, never changed in place
	conns   map[*serverConn]bool
}

func newServerSet(network serverNetwork, log *slog.Logger, onLeave func()) *serverSet {
	return &serverSet{network: network, log: log, onLeave: onLeave, conns: map[*serverConn]bool{}}
}

// A serverConn is in its set until it is closed.
type serverConn struct {
	net.Conn
	server netip.Addr
	set    *serverSet
}

// Close implements net.Conn.
func (c *serverConn) Close() error {
	c.set.mu.Lock()
	delete(c.set.conns, c)
	c.set.mu.Unlock()
	return c.Conn.Close()
}

// dial is an http.Transport.DialContext. It turns to an avoided server only if no other accepts.
func (s *serverSet) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	avoided, _ := s.snapshot()
	conn, server, err := s.network.dial(ctx, avoided)
	if err != nil && len(avoided) > 0 {
		conn, server, err = s.network.dial(ctx, nil)
	}
	if err != nil {
		return nil, err
	}
	tracked := &serverConn{Conn: conn, server: server, set: s}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conns[tracked] = true
	return tracked, nil
}

func (s *serverSet) snapshot() (avoided []netip.Addr, conns []*serverConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.avoided, slices.Collect(maps.Keys(s.conns))
}

// checkAtStart keeps the first connections away from servers without a leader. A server that has never had one denies
// valid tokens.
func (s *serverSet) checkAtStart(ctx context.Context) {
	named := s.lookUp(ctx)
	if len(named) > 1 {
		s.suspects = named // no connection can be lost yet, so one check is enough
		s.update(s.ask(ctx, named))
	}
}

// run checks the servers until ctx is done.
func (s *serverSet) run(ctx context.Context) {
	for poll.Pause(ctx, leaderCheckEvery); ctx.Err() == nil; poll.Pause(ctx, leaderCheckEvery) {
		s.check(ctx)
	}
}

// check asks the servers that are in use. Only if one lacks a leader, or some are avoided, does it ask the others.
func (s *serverSet) check(ctx context.Context) {
	avoided, conns := s.snapshot()
	var inUse []netip.Addr
	for _, conn := range conns {
		inUse = append(inUse, conn.server)
	}
	states := s.ask(ctx, inUse)
	if len(avoided) > 0 || len(inState(states, noLeader)) > 0 {
		named := s.lookUp(ctx)
		if len(named) == 0 {
			return // without the name, no other server can be dialled
		}
		others := slices.DeleteFunc(named, func(server netip.Addr) bool { return slices.Contains(inUse, server) })
		maps.Copy(states, s.ask(ctx, others))
	}
	s.update(states)
}

// lookUp returns the addresses of the name, or none if the lookup fails. Dials report that failure.
func (s *serverSet) lookUp(ctx context.Context) []netip.Addr {
	ctx, cancel := context.WithTimeout(ctx, leaderCheckTimeout)
	defer cancel()
	named, _ := s.network.lookUp(ctx)
	return named
}

// ask asks each of the servers once, all at the same time.
func (s *serverSet) ask(ctx context.Context, servers []netip.Addr) map[netip.Addr]leaderState {
	ctx, cancel := context.WithTimeout(ctx, leaderCheckTimeout)
	defer cancel()
	states := map[netip.Addr]leaderState{}
	var mu sync.Mutex // guards states
	var questions sync.WaitGroup
	for _, server := range slices.Compact(slices.SortedFunc(slices.Values(servers), netip.Addr.Compare)) {
		questions.Go(func() {
			state := s.network.askForLeader(ctx, server)
			mu.Lock()
			defer mu.Unlock()
			states[server] = state
		})
	}
	questions.Wait()
	return states
}

func inState(states map[netip.Addr]leaderState, want leaderState) (servers []netip.Addr) {
	for server, state := range states {
		if state == want {
			servers = append(servers, server)
		}
	}
	return servers
}

// update decides which servers are avoided, and closes the connections to them. While no server has a leader, all
// connections stay.
func (s *serverSet) update(states map[netip.Addr]leaderState) {
	before, conns := s.snapshot()
	suspected := s.suspects
	s.suspects = nil
	if len(inState(states, hasLeader)) > 0 {
		s.suspects = inState(states, noLeader)
	}
	var avoided []netip.Addr
	otherAnswers := false
	for server, state := range states {
		wasAvoided := slices.Contains(before, server)
		isConfirmed := slices.Contains(suspected, server) && slices.Contains(s.suspects, server)
		switch {
		case wasAvoided && state != hasLeader:
			avoided = append(avoided, server)
		case isConfirmed:
			avoided = append(avoided, server)
			s.log.Warn("a Consul server has no leader: using the others", "server", server)
		case state != noAnswer:
			otherAnswers = true
		}
	}
	if !otherAnswers {
		avoided = nil // a server without a leader is better than none
	}
	s.mu.Lock()
	s.avoided = avoided
	s.mu.Unlock()

	hasLeft := false
	for _, conn := range conns {
		if slices.Contains(avoided, conn.server) && slices.Contains(s.suspects, conn.server) {
			_ = conn.Close() // its requests fail, and their callers dial again
			hasLeft = true
		}
	}
	if hasLeft {
		s.onLeave()
	}
}
