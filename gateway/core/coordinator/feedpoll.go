package coordinator

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// This file lets the reads of many cached folders share one request to each node, a poll, which asks whose change feeds
// have moved. If a folder's feeds haven't, a feedRead would have got empty answers from the same nodes. In every other
// case, the feedRead follows.

const (
	// pollFrom is the number of concurrent reads from which they share polls. Fewer would save too little for the wait.
	pollFrom = 4
	// pollRest is how long reads go without polls after one has failed.
	pollRest = time.Second
)

// feedPolls runs one poll at a time. A read joins the next one, since it must see all writes that ended before it.
type feedPolls struct {
	reads atomic.Int64 // calls of Changes in flight that could use a poll

	mu        sync.Mutex // guards the rest
	next      *feedPoll  // nil while no read waits
	last      *feedPoll  // the latest that has begun
	restUntil time.Time
}

// A feedPoll is run by the first read that joins it.
type feedPoll struct {
	cursors []*Cursor
	done    chan struct{}
	current []bool // whether each cursor is up to date; set before done is closed, and nil after a failure
}

// isCurrent reports whether a poll shows that nothing has changed since a cursor.
func (c *Coordinator) isCurrent(ctx context.Context, since *Cursor) bool {
	ps := &c.feedPolls
	ps.mu.Lock()
	if time.Now().Before(ps.restUntil) || (ps.next != nil && len(ps.next.cursors) == wire.MaxFeeds) {
		ps.mu.Unlock()
		return false
	}
	if ps.next == nil {
		ps.next = &feedPoll{done: make(chan struct{})}
	}
	p, place, before := ps.next, len(ps.next.cursors), ps.last
	p.cursors = append(p.cursors, since)
	ps.mu.Unlock()
	if place == 0 {
		c.runPoll(ctx, p, before)
	}
	return p.await(ctx) && p.current != nil && p.current[place]
}

func (p *feedPoll) await(ctx context.Context) bool {
	select {
	case <-p.done:
		return true
	case <-ctx.Done():
		return false
	}
}

// runPoll runs p after the poll before it, which may be nil.
func (c *Coordinator) runPoll(ctx context.Context, p, before *feedPoll) {
	defer close(p.done)
	if before != nil {
		before.await(ctx)
	}
	ps := &c.feedPolls
	ps.mu.Lock()
	ps.next, ps.last = nil, p
	resting := time.Now().Before(ps.restUntil)
	ps.mu.Unlock()
	if resting {
		return
	}
	if p.current = c.pollFeeds(ctx, p.cursors); p.current == nil {
		ps.mu.Lock()
		ps.restUntil = time.Now().Add(pollRest)
		ps.mu.Unlock()
	}
}

// pollFeeds returns which cursors are at the end of all feeds that have answered. It returns nil unless those include a
// quorum of every replica set, or if a node has promised an epoch that the view lacks.
func (c *Coordinator) pollFeeds(ctx context.Context, cursors []*Cursor) []bool {
	s, isViewOld := c.newListRound(), false
	nodes := s.View.Locate(&placement.ReplicaSet{Nodes: s.Identities()})
	current, leftOut := admitToPoll(s, cursors)
	spare := s.Spare() // while more replies are pending, a quorum is unlikely
	fan := fanOut{o: new(c.newCall(WithStallTimeout(ctx, 0))), replies: make(chan wire.Reply, len(nodes)),
		add: func(_ string, report *wire.SlotReport) {
			s.Add(report)
			isViewOld = isViewOld || report.Epoch > s.View.Epoch()
			for _, place := range report.Moved {
				current[min(place, len(current)-1)] = false
			}
		}}
	for i, n := range nodes {
		if n.Addr == "" || slices.Contains(leftOut, s.Identities()[i]) {
			continue
		} else if !n.Passing || c.peers.Silent(n.ID) {
			spare++
		}
		feeds := make([]wire.Cursor, len(cursors))
		for place, cursor := range cursors {
			if current[place] {
				feeds[place] = cursor.atRest[i]
			}
		}
		fan.send(n.ID, n.Addr, &wire.Request{Op: wire.OpFeeds, Poll: &wire.Poll{Feeds: feeds}})
	}
	if fan.gather(func(stalled bool, waited time.Duration) result {
		switch {
		case (stalled || fan.pending <= spare) && s.Covers(s.View.Generation(), s.Answered):
			return answered
		case fan.pending == 0 || (stalled && (fan.isSilentFor(c.timing.feedWait) || fan.mayBypassSilentNodes(s, waited))):
			return gaveUp
		}
		return keepWaiting
	}) != answered || isViewOld {
		return nil
	}
	return current
}

// admitToPoll returns which cursors a poll can answer for, and the nodes at which one of those has no position, as after
// a restart. The other nodes include a quorum of every replica set.
func admitToPoll(s *listmerge.Round, cursors []*Cursor) (admitted []bool, leftOut []string) {
	admitted = make([]bool, len(cursors))
	for place, cursor := range cursors {
		if cursor.placement != s.View.Document() {
			continue
		}
		more := leftOut
		for i, identity := range s.Identities() {
			if cursor.atRest[i] == (wire.Cursor{}) && !slices.Contains(more, identity) {
				more = append(more, identity)
			}
		}
		isAsked := func(identity string) bool { return !slices.Contains(more, identity) }
		if len(more) == len(leftOut) || s.Covers(s.View.Generation(), isAsked) {
			admitted[place], leftOut = true, more
		}
	}
	return admitted, leftOut
}
