package coordinator

import (
	"slices"
	"time"

	"ringkv/gateway/internal/merge"
	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
)

// This file takes nodes that have restarted back into a Cursor, so that a rolling restart costs no Scan. The comment on
// merge.Comparison explains the terms, and why that is safe.

// maxComparisons is how often the nodes are compared before a Scan. Sums also differ while a write is on its way.
const maxComparisons = 3

// rejoin is read for a cursor that has too few feeds left. It returns ErrCursorLost unless enough of the nodes without
// a feed hold the same records as those that have one.
func (r *feedRead) rejoin() error {
	if r.planComparison() == nil {
		return ErrCursorLost
	}
	// All cached folders need this at the same moment, and it takes the nodes a walk over each, as a Scan does.
	if err := r.c.admitList(r.ctx, r.c.scans, false); err != nil {
		return err
	}
	defer r.c.scans.Release(1)
	r.extendDeadline(time.Now(), r.c.timing.timeout)
	for attempt := 1; ; attempt++ {
		c := r.planComparison()
		if c == nil {
			return ErrCursorLost
		}
		res := r.compare(c)
		if res == answered {
			return nil
		}
		if res == gaveUp || attempt == maxComparisons || r.overloaded || r.fan.backlog || !r.backOffList() {
			return ErrCursorLost
		}
	}
}

// A comparison is a merge.Comparison, and where its nodes are.
type comparison struct {
	merge.Comparison
	identities []string            // of all nodes of the placement, in its order
	nodes      []placement.Replica // in the same order
}

// planComparison begins a round, and sorts the nodes that can be asked into witnesses and newcomers. It returns nil if
// no answers could be enough.
func (r *feedRead) planComparison() *comparison {
	r.s = r.c.newListRound()
	r.s.Cached, r.s.Changes = r.opt.Cached, true
	if r.since.Generation != r.s.View.Generation() || r.next.Epoch > r.s.View.Epoch() {
		return nil // other replica sets than those of the view may have acknowledged writes
	}
	c := &comparison{Comparison: merge.Comparison{Answers: map[int]*wire.SlotReport{}}}
	for _, n := range r.s.View.Document().Nodes {
		c.identities = append(c.identities, placement.Identity(n.ID, n.Disk))
	}
	c.nodes = r.s.View.Locate(&placement.ReplicaSet{Nodes: c.identities})
	asked, witness := map[string]bool{}, map[string]bool{}
	for i, identity := range c.identities {
		// A node that is known to be down is left out, because waiting for it would leave no time to compare again.
		if n := c.nodes[i]; n.Addr == "" || !n.Passing || r.opt.From != nil && !r.opt.From(n.ID) {
			continue
		}
		asked[identity] = true
		if _, witness[identity] = r.next.Feeds[identity]; witness[identity] {
			c.Witnesses = c.Witnesses.With(i)
		} else {
			c.Newcomers = c.Newcomers.With(i)
		}
	}
	if c.Newcomers == "" || !r.s.Touches(func(identity string) bool { return witness[identity] }) ||
		!r.s.Covers(r.since.Generation, func(identity string) bool { return asked[identity] }) {
		return nil
	}
	return c
}

// compare asks the nodes once. If it returns answered, the round has the changes of a quorum of every slot. It returns
// tryAgain if another comparison may succeed.
func (r *feedRead) compare(c *comparison) result {
	requests, incomparable := map[int]*wire.Request{}, false
	r.fan = fanOut{o: r.call, replies: make(chan wire.Reply, len(c.nodes)), add: func(_ string, p *wire.SlotReport) {
		i := slices.Index(c.identities, p.Node)
		req := requests[i]
		switch {
		case req == nil: // another node has the address
		case req.List.Since.Feed != 0 && p.Cursor.Feed != req.List.Since.Feed:
			delete(r.next.Feeds, p.Node) // it is a newcomer in the next comparison
		case p.Cursor.Feed != 0 && merge.Comparable(p, req.List.Compare):
			c.Answers[i] = p
		default:
			incomparable = true
		}
		r.next.Epoch = max(r.next.Epoch, p.Epoch)
	}}
	ask := func(nodes, with wire.NodeSet) {
		for _, i := range nodes.Indexes() {
			requests[i] = r.request(r.next.Feeds[c.identities[i]].At)
			requests[i].List.Compare = with
			r.fan.send(c.nodes[i].ID, c.nodes[i].Addr, requests[i])
		}
	}
	ask(c.Witnesses, c.Newcomers)
	ask(c.Newcomers, c.Witnesses)
	return r.fan.gather(func(stalled bool, waited time.Duration) result {
		switch {
		case !stalled:
			return keepWaiting
		case r.next.Epoch > r.s.View.Epoch(): // writes may go to replica sets that the view lacks
			return gaveUp
		case r.admitNewcomers(c):
			return answered
		case r.fan.pending > 0 && waited <= max(r.fan.lateAfter, r.c.timing.feedWait):
			return keepWaiting
		case r.fan.pending > 0 || incomparable:
			return gaveUp
		}
		return tryAgain
	})
}

// admitNewcomers reports whether enough newcomers may rejoin. If so, it adds their answers and those of the witnesses
// to the round, from which merge.Trail.Advance takes their positions.
func (r *feedRead) admitNewcomers(c *comparison) bool {
	rejoining := c.Rejoining(&r.s.Survey)
	if len(rejoining) == 0 {
		return false
	}
	for _, i := range c.Witnesses.Indexes() {
		if p := c.Answers[i]; p != nil {
			rejoining = append(rejoining, p)
		}
	}
	for _, p := range rejoining {
		p.Sums = nil // in a round, sums stand for tombstones
		r.addChanges(r.next.Feeds[p.Node], p)
	}
	return true
}
