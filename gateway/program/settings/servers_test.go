package settings

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// fakeServers are the servers 'a', 'b' and so on behind one name. Each has a letter in states: L if it has a leader, n if
// it has none, and x if it is dead. One with ? accepts connections, but never answers.
type fakeServers struct {
	mu      sync.Mutex // guards the rest
	states  string
	lookUps int
	leaves  int
}

func (f *fakeServers) set(states string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.states = states
}

func fakeAddr(i int) netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, byte('a' + i)}) }

func (f *fakeServers) lookUp(context.Context) (all []netip.Addr, _ error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lookUps++
	for i := range f.states {
		all = append(all, fakeAddr(i))
	}
	return all, nil
}

func (f *fakeServers) dial(_ context.Context, skip []netip.Addr) (net.Conn, netip.Addr, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, state := range f.states {
		if state != 'x' && !slices.Contains(skip, fakeAddr(i)) {
			conn, _ := net.Pipe()
			return conn, fakeAddr(i), nil
		}
	}
	return nil, netip.Addr{}, errors.New("connection refused")
}

func (f *fakeServers) askForLeader(ctx context.Context, server netip.Addr) leaderState {
	f.mu.Lock()
	state := f.states[server.As4()[3]-'a']
	f.mu.Unlock()
	switch state {
	case 'L':
		return hasLeader
	case 'n':
		return noLeader
	}
	<-ctx.Done()
	return noAnswer
}

// startFakeServers runs a serverSet until the test ends.
func startFakeServers(t *testing.T, states string) (*fakeServers, *serverSet) {
	f := &fakeServers{states: states}
	set := newServerSet(f, slog.New(slog.DiscardHandler), func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.leaves++
	})
	set.checkAtStart(t.Context())
	var running sync.WaitGroup
	running.Go(func() { set.run(t.Context()) })
	t.Cleanup(running.Wait)
	return f, set
}

func dialServer(t *testing.T, set *serverSet) (conn net.Conn, server string) {
	t.Helper()
	conn, err := set.dial(t.Context(), "", "")
	if err != nil {
		t.Fatal(err)
	}
	return conn, string(rune(conn.(*serverConn).server.As4()[3]))
}

func isOpen(conn net.Conn) bool { return conn.SetDeadline(time.Time{}) == nil }

func TestConnectionsLeaveAServerWithoutALeader(t *testing.T) {
	const soon = 10 * time.Second // Raft and the registration need the rest of 30 seconds
	type step struct {
		states string
		lasts  time.Duration
	}
	for _, tt := range []struct {
		name, start string
		steps       []step
		first, last string // the servers of a connection before the steps, and of one after them
		isClosed    bool   // the first connection
	}{
		{"one is cut off", "LLL", []step{{"nLL", soon}}, "a", "b", true},
		{"two are cut off", "LLLLL", []step{{"nnLLL", soon}}, "a", "c", true},
		{"one is cut off, and one is dead", "LLLLL", []step{{"nxLLL", soon}}, "a", "c", true},
		{"the leader is cut off", "LLL", []step{{"nnn", soon}, {"nLL", soon}}, "a", "b", true},
		{"one never joins", "nLL", nil, "b", "b", false},
		{"it joins later", "nLL", []step{{"LLL", soon}}, "b", "a", false},
		{"the next one is cut off", "nLL", []step{{"LnL", soon}}, "b", "a", true},
		{"another one is cut off", "LLL", []step{{"LnL", time.Minute}}, "a", "a", false},
		{"none has a leader", "LLL", []step{{"nnn", time.Minute}}, "a", "a", false},
		{"none has a leader at the start", "nnn", []step{{"nnn", time.Minute}}, "a", "a", false},
		{"the others hold an election", "nLL", []step{{"nnn", time.Minute}}, "b", "b", false},
		{"the others die", "nLL", []step{{"nxx", 0}}, "b", "a", false},
		{"the others hang", "nLL", []step{{"n??", soon}}, "b", "a", false},
		{"one hears of the election last", "LLL", []step{{"nnn", 5 * time.Second}, {"nLL", leaderCheckEvery}, {"LLL", soon}},
			"a", "a", false},
		{"one is slow", "LLL", []step{{"?LL", time.Minute}}, "a", "a", false},
		{"there is only one", "L", []step{{"n", time.Minute}}, "a", "a", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				servers, set := startFakeServers(t, tt.start)
				conn, first := dialServer(t, set)
				for _, step := range tt.steps {
					servers.set(step.states)
					time.Sleep(step.lasts)
				}
				synctest.Wait()
				if _, last := dialServer(t, set); first != tt.first || last != tt.last {
					t.Errorf("connections lead to %s and then to %s, want %s and %s", first, last, tt.first, tt.last)
				}
				if isOpen(conn) == tt.isClosed || (servers.leaves > 0) != tt.isClosed {
					t.Errorf("the first connection is open: %v, after %d moves; want it closed: %v",
						isOpen(conn), servers.leaves, tt.isClosed)
				}
			})
		})
	}
}

func TestServersWithALeaderCostNoLookupsAndNoMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		servers, set := startFakeServers(t, "LLL")
		conn, _ := dialServer(t, set)
		time.Sleep(time.Minute)
		synctest.Wait()
		if err := conn.Close(); err != nil {
			t.Fatal(err)
		}
		if _, conns := set.snapshot(); len(conns) > 0 || servers.lookUps != 1 {
			t.Errorf("%d connections are left after %d lookups, want none after 1", len(conns), servers.lookUps)
		}
	})
}
