package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
)

// This file makes a node that runs twice serve once. A double is a second process with the ID and the disk of a
// node, as on a cloned machine. If both served, two quorums with that node needn't overlap.
//
// Each process looks for another one at the addresses that Consul lists for its ID, and at those where other nodes
// reach that ID. It does so before it registers or has a view, and then as long as it runs. Of two processes that
// find each other, the one with the higher rank stops. Other programs therefore needn't agree on anything: only one
// address answers. A node that has moved finds no process at its old address, and goes on.

// DoubleMeta is the key of the service metadata with which a double that has stopped names its own address. Its
// registration has the address of the original: if both machines have one name in Consul, it replaces the original's.
const DoubleMeta = "double"

// The rank of a process is the Unix time in nanoseconds at which it was cleared to register. Until then it is
// unclearedRank plus the time of its start, so that a process which waits for its agent never displaces a registered one.
const (
	unclearedRank = 1 << 62
	stoppedRank   = math.MaxUint64
)

const (
	clearEvery = 250 * time.Millisecond // interval of the search for a double before the node has registered
	clearPeers = 3                      // how many nodes are asked then
)

// A DoubleError is returned by Source.Run if an earlier process serves as the local node. The caller must stop
// serving at once.
type DoubleError struct {
	Original placement.Member // the earlier process
}

// Error implements error.
func (e *DoubleError) Error() string {
	return fmt.Sprintf("another process serves as node %s at %s, and this one has a copy of its data directory: "+
		"stop this one. To make it a new node, start it with an empty -data and its own -id", e.Original.ID, e.Original.Addr)
}

// A guard looks for another process that runs as the local node.
type guard struct {
	source  *Source
	rank    atomic.Uint64
	doubt   atomic.Pointer[error] // why the node isn't cleared although Consul has answered
	cleared chan struct{}         // see Source.Cleared
	clear   func()                // closes cleared, once
	claim   claim

	waitsForID atomic.Bool // see Source.WaitsForID

	mu    sync.Mutex         // guards heard
	heard []placement.Member // other addresses at which peers have reached this node since the last search
}

func newGuard(s *Source) *guard {
	g := &guard{source: s, cleared: make(chan struct{})}
	g.clear = sync.OnceFunc(func() { close(g.cleared) })
	if s.o.Holder != nil {
		g.claim.heldAt = s.o.Holder.Holder()
	}
	g.rank.Store(unclearedRank + uint64(time.Now().UnixNano()))
	return g
}

// Rank returns the rank of this process among those that run as its node: the lowest one serves. It is 0 in a
// program without Options.Peers.
func (s *Source) Rank() uint64 {
	if s.guard == nil {
		return 0
	}
	return s.guard.rank.Load()
}

// Cleared returns a channel that is closed once the program may register in Consul. A node has to look for a double
// first, since its registration would lead others to it, and might replace the original's. For a gateway, see
// reach.go.
func (s *Source) Cleared() <-chan struct{} {
	if s.gatewayCleared != nil {
		return s.gatewayCleared
	}
	if s.guard == nil {
		closed := make(chan struct{})
		close(closed)
		return closed
	}
	return s.guard.cleared
}

// waits returns why the node isn't cleared although Consul has answered, or nil. g may be nil.
func (g *guard) waits() error {
	if g != nil {
		if err := g.doubt.Load(); err != nil {
			return *err
		}
	}
	return nil
}

// run searches until ctx is done, or until it finds an earlier process or the holder of the ID.
func (g *guard) run(ctx context.Context) error {
	s := g.source
	for changed := s.Members.Subscribe(); ctx.Err() == nil; {
		pause := probeEvery
		if s.Rank() >= unclearedRank && !g.claim.refused {
			pause = clearEvery
		}
		if s.Members.Snapshot() != nil {
			if err := g.search(ctx); err != nil {
				return err
			}
		} else if errors.Is(s.Trouble(), ErrForbidden) { // its check in Consul tells the operator
			g.clear()
		}
		poll.Await(ctx, pause, changed)
	}
	return nil
}

// search asks each other address of the local node for its rank, and clears the node if nothing is against that.
func (g *guard) search(ctx context.Context) error {
	s, own := g.source, g.rank.Load()
	if peers := s.peers(); own >= unclearedRank {
		for _, roster := range s.askRosters(ctx, peers[:min(len(peers), clearPeers)]) {
			g.hear(roster)
		}
	}
	g.mu.Lock()
	heard := g.heard
	g.heard = nil
	g.mu.Unlock()

	var doubt error
	asked := map[string]bool{s.o.Addr: true}
	for i, m := range slices.Concat(heard, s.nodes.registrations(s.o.ID, s.o.Disk)) {
		if asked[m.Addr] {
			continue
		}
		asked[m.Addr] = true
		limited, cancel := context.WithTimeout(ctx, s.nodes.allowForLag(probeTimeout))
		rank, err := s.o.Peers.Rank(limited, m)
		cancel()
		switch {
		case err == nil && rank < own: // an equal rank is this process under another name
			g.rank.Store(stoppedRank)
			return &DoubleError{Original: m}
		case err != nil && i < len(heard):
			doubt = fmt.Errorf("other nodes reach node %s at %s, and this process doesn't: if the node runs "+
				"there too, stop this one", m.ID, m.Addr)
		}
	}
	cleared := own < unclearedRank
	if !cleared && !s.hearsOfPlacement(ctx) {
		return nil
	}
	conflict := g.checkID(ctx, cleared)
	g.claim.refused = conflict != nil
	g.waitsForID.Store(g.claim.heldAt != "")
	doubt = cmp.Or(conflict, doubt)
	switch {
	case ctx.Err() != nil:
	case cleared:
		return conflict
	case doubt != nil: // after a move, this ends with the peers' next probe
		if before := g.doubt.Swap(&doubt); before == nil || (*before).Error() != doubt.Error() {
			s.log.Warn("not registering in Consul yet", "reason", doubt)
		}
	default:
		g.doubt.Store(nil)
		g.rank.Store(uint64(time.Now().UnixNano()))
		s.consul.saveAgain()
		g.clear()
		poll.Wake(s.rebuild)
	}
	return nil
}

// hear notes where a peer reaches the local node, if that isn't the address of this process.
func (g *guard) hear(roster Roster) {
	o := &g.source.o
	if r, ok := roster.Node(o.ID, o.Disk); ok && r.Answers && r.Addr != o.Addr {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.heard = append(g.heard, r.member())
	}
}

// registrations returns all that Consul last listed of the node with this ID and disk, and then the address at which
// this program asks it.
func (n *Nodes) registrations(id, disk string) (found []placement.Member) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, e := range n.last.Entries {
		if e.ID == id && e.Disk == disk {
			found = append(found, e.Member)
		}
	}
	if k := n.known[id]; k != nil && k.Disk == disk {
		found = append(found, k.Member)
	}
	return found
}

// splitDoubles returns the entries without those of doubles, and the doubles by ID. Of two registrations of one node
// that both pass, the older one is the original's: that is where running programs stay.
func splitDoubles(entries []Entry) (rest []Entry, doubles map[string]placement.Double) {
	doubles = map[string]placement.Double{}
	byNode := map[string][]Entry{}
	for _, e := range entries {
		identity := placement.Identity(e.ID, e.Disk)
		byNode[identity] = append(byNode[identity], e)
	}
	for _, e := range entries {
		same := byNode[placement.Identity(e.ID, e.Disk)]
		var later bool
		if e.Double != "" {
			later = slices.ContainsFunc(same, func(o Entry) bool { return o.Double == "" && o.Addr == e.Addr })
			if !e.Failing {
				doubles[e.ID] = placement.Double{ID: e.ID, Other: e.Double, Stopped: true}
			}
		} else if later = e.Disk != "" && !e.Failing && slices.ContainsFunc(same, func(o Entry) bool {
			return !o.Failing && o.Addr != e.Addr && o.Created < e.Created
		}); later {
			doubles[e.ID] = placement.Double{ID: e.ID, Other: e.Addr}
		}
		if !later {
			rest = append(rest, e)
		}
	}
	return rest, doubles
}

// noteDoubleLocked records the double that Consul lists for k, or the zero Double.
func (k *node) noteDoubleLocked(d placement.Double) {
	switch {
	case d.ID == "" && k.double.Stopped:
		// With one name in Consul, the two registrations replace each other in turns.
		k.doubleUnlisted = cmp.Or(k.doubleUnlisted, time.Now())
		return
	case d.ID == "" || d.Stopped:
	case d.Other == k.Addr: // this program has turned to the later registration, since the older one didn't answer
		d = placement.Double{}
	default: // the older registration may be a leftover whose check is stuck
		k.moved = d.Other
	}
	k.double, k.doubleUnlisted = d, time.Time{}
}

// doublesLocked returns the doubles for a snapshot, sorted by ID.
func (n *Nodes) doublesLocked() (doubles []placement.Double) {
	for _, id := range slices.Sorted(maps.Keys(n.known)) {
		k := n.known[id]
		d := k.double
		if d.Addr = k.Addr; d.ID != "" && d.Other != d.Addr &&
			(k.doubleUnlisted.IsZero() || time.Since(k.doubleUnlisted) < forgetAfter) {
			doubles = append(doubles, d)
		}
	}
	return doubles
}
