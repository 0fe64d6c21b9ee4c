package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
)

const callTimeout = 5 * time.Second // one call to Consul

// A Refusal says why a change isn't made.
type Refusal struct {
	Reason string // the cause, and what to do
	Later  bool   // the same request may succeed later, without any action
}

func (r *Refusal) Error() string { return r.Reason }

func refuse(format string, args ...any) error {
	return &Refusal{Reason: fmt.Sprintf(format, args...)}
}

func later(format string, args ...any) error {
	return &Refusal{Reason: fmt.Sprintf(format, args...), Later: true}
}

// observe returns what Consul and this node know. Call ask for what the other nodes know.
func (c *Controller) observe(ctx context.Context, snap *placement.Snapshot) (*state, error) {
	s := &state{replicas: c.o.Replicas, service: c.o.Service, hasData: c.o.HasData,
		strangers: slices.Clone(snap.Foreign), wires: map[string]int{}, self: placement.Identity(c.o.ID, c.o.Disk),
		own: c.o.Own()} // before the key, which is never older then
	limited, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	value, modified, err := c.o.Key.Get(limited)
	s.outage = c.noteOutage(err)
	if err != nil {
		return nil, err
	}
	if s.modified = modified; modified != 0 {
		if s.stored, err = placement.Parse(value); errors.Is(err, placement.ErrFormat) {
			return nil, refuse("%v", err)
		} else if err != nil {
			return nil, refuse("Consul's key holds no placement, put back what it held: %v", err)
		}
	}
	for _, m := range snap.Members {
		s.wires[placement.Identity(m.ID, m.Disk)] = m.Wire
		if c := (candidate{Member: m}); !m.Silent {
			s.present = append(s.present, c)
		} else if !m.Failing {
			s.disputed = append(s.disputed, c.identity())
		}
	}
	s.now = time.Now()
	return s, s.checkHome(s.self)
}

// noteOutage takes in whether Consul answered, and returns when it was last out of reach. Until it
// has answered once, it may still be starting.
func (c *Controller) noteOutage(err error) time.Time {
	var outage time.Time
	if c.o.LastOutage != nil {
		outage = c.o.LastOutage()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err == nil:
		c.seen = true
	case c.seen && !errors.Is(err, context.Canceled): // else whoever asked went away
		c.outage = time.Now()
	}
	if c.outage.After(outage) {
		outage = c.outage
	}
	return outage
}

// pollNodes asks nodes which placement they remember, and how far they have come with it.
func (c *Controller) pollNodes(ctx context.Context, snap *placement.Snapshot, s *state) {
	nodes := snap.Answering()
	s.remembered = nodeclient.AskAll(ctx, nodes, c.o.Remembered)
	s.progress = nodeclient.AskAll(ctx, c.stillAnswering(nodes), c.o.Progress)
	c.pollRosters(ctx, nodes, s)
	s.separate()
	if s.stored != nil && c.o.Load != nil {
		s.loads = nodeclient.AskAll(ctx, c.stillAnswering(nodes), c.o.Load)
		s.rooms, s.memories = roomsOf(s.loads), memoriesOf(s.loads)
		s.unrepaired = map[string]int{}
		for _, m := range nodes {
			s.unrepaired[m.ID] = s.loads[m.ID].Unrepaired
			if _, answered := s.loads[m.ID]; !answered {
				s.roomUnknown = append(s.roomUnknown, m.ID)
			}
			// The data of 0.4 or earlier names no cluster, so only its keys show that such a node belongs to another one.
			if m.Cluster != "" || s.stored.Knows(placement.Identity(m.ID, m.Disk)) {
				delete(s.loads, m.ID)
			}
		}
	}
	s.now = time.Now()
	if s.stored != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		s.stalled = c.pace.stalled(s.stored.Generation, s.progress, s.now)
		s.moved = c.pace.moved
	}
}

// stillAnswering leaves out the nodes that have fallen silent meanwhile. A timeout for each question would delay their
// eviction.
func (c *Controller) stillAnswering(nodes []placement.Member) []placement.Member {
	snap := c.o.Members.Snapshot()
	return slices.DeleteFunc(slices.Clone(nodes), func(m placement.Member) bool {
		now := snap.Member(m.ID)
		return now != nil && now.Silent
	})
}

// write sets next in place of what was written at modified, and reports whether it did.
func (c *Controller) write(
	ctx context.Context, next *placement.Document, modified uint64,
) (bool, error) {
	value, err := next.Encode()
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	written, err := c.o.Key.CompareAndSet(ctx, value, modified)
	c.noteOutage(err)
	switch {
	case err != nil:
		c.proposals.WithLabelValues("failed").Inc()
	case !written:
		c.proposals.WithLabelValues("outdated").Inc()
		c.o.Log.Info("another node changed the placement first", "generation", next.Generation)
	default:
		c.proposals.WithLabelValues("written").Inc()
		c.o.Log.Info("placement changed",
			"generation", next.Generation, "nodes", len(next.Nodes), "reason", next.Why)
	}
	return written, err
}

// gather asks Consul, and then all nodes that answer. An operator waits for the answer.
func (c *Controller) gather(ctx context.Context) (*state, error) {
	snap := c.o.Members.Snapshot()
	if snap == nil {
		return nil, later("it isn't known yet which nodes there are: is Consul reachable?")
	}
	s, err := c.observe(ctx, snap)
	if err == nil {
		c.pollNodes(ctx, snap, s)
	}
	return s, err
}

// change writes the placement that decide makes of the state, if it makes one. Any node may do that
// at any time: the compare-and-set decides.
func (c *Controller) change(
	ctx context.Context, decide func(*state) (*placement.Document, error),
) error {
	const tries = 3
	for range tries {
		s, err := c.gather(ctx)
		if err != nil {
			return err
		}
		next, err := decide(s)
		if err != nil || next == nil {
			return err
		}
		if written, err := c.write(ctx, s.described(next), s.modified); err != nil || written {
			return err
		}
	}
	return later("the placement was changed %d times meanwhile: ask again", tries)
}

// A tracker knows since when nodes answer, and since when they don't any more.
type tracker struct {
	present []candidate          // nodes that respond, sorted by id
	changed time.Time            // when a node came or went
	gone    map[string]time.Time // since when each placed node is silent, by identity
}

// update notes which nodes answer at now. The time of a node starts over if it comes back, comes
// with another disk, or passes its checks after it failed them, or the other way round.
func (t *tracker) update(snap *placement.Snapshot, now time.Time) {
	before := t.present
	t.present = nil
	for _, m := range snap.Answering() {
		c := candidate{Member: m, since: now}
		if i := find(before, m.ID); i >= 0 && before[i].Disk == m.Disk &&
			before[i].Failing == m.Failing {
			c.since = before[i].since
		}
		delete(t.gone, c.identity())
		t.present = append(t.present, c)
	}
	same := func(a, b candidate) bool { return a.ID == b.ID && a.since.Equal(b.since) }
	if !slices.EqualFunc(t.present, before, same) {
		t.changed = now
	}
}

// find returns where the node called id is, -1 if it isn't there.
func find(nodes []candidate, id string) int {
	return slices.IndexFunc(nodes, func(c candidate) bool { return c.ID == id })
}

// down returns the nodes of d that don't answer at now, by id, and since when. That is counted from
// when d was first seen to list them: another node may have heard of them earlier.
func (t *tracker) down(d *placement.Document, now time.Time) map[string]time.Time {
	down := map[string]time.Time{}
	if d == nil {
		return down
	}
	if t.gone == nil {
		t.gone = map[string]time.Time{}
	}
	for _, n := range d.Nodes {
		i := find(t.present, n.ID)
		if i >= 0 && t.present[i].Disk == n.Disk {
			continue
		}
		who := placement.Identity(n.ID, n.Disk)
		if _, known := t.gone[who]; !known {
			t.gone[who] = now
		}
		if i < 0 { // else it answers with another disk
			down[n.ID] = t.gone[who]
		}
	}
	return down
}
