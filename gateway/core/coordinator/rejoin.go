package coordinator

import (
	"slices"
	"time"

	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// A node that restarts loses its change feeds, and so its position in every Cursor. This file gives such a node a
// new position if it holds the same records as the nodes that have kept their feeds, so that a rolling restart
// doesn't force a Scan of each cached folder. The comment on listmerge.Comparison explains why that is safe.

// maxComparisons is how often the nodes' checksums of a folder are compared before the folder is listed in full. One
// try isn't enough, because the checksums also differ while a write is in flight.
const maxComparisons = 3

// rejoin reads a folder's changes if too few nodes can continue their change feeds at the cursor. It returns
// ErrCursorLost unless enough of the other nodes hold the same records as those that can.
func (r *feedRead) rejoin() error {
	if r.planComparison() == nil {
		return ErrCursorLost
	}
	// Wait in the queue for Scans. After a restart, all cached folders need a comparison at once, and for each, the
	// nodes have to go through all of the folder's keys.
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

// A comparison is a listmerge.Comparison of the nodes' checksums of a folder, together with the nodes' addresses.
type comparison struct {
	listmerge.Comparison
	identities []string            // the identities of all nodes, in the order of the placement
	nodes      []placement.Replica // the address and health of each node in identities
}

// planComparison resets r.s, and divides the nodes that can be asked into those that can continue their change feeds at
// the cursor (Witnesses) and the others (Newcomers). It returns nil if comparing them can't succeed.
func (r *feedRead) planComparison() *comparison {
	r.s = r.c.newListRound()
	r.s.Cached, r.s.Changes = r.opt.Cached, true
	if r.since.Generation != r.s.View.Generation() || r.next.Epoch > r.s.View.Epoch() {
		// The cursor goes back to another placement, or a node knows a later epoch. So replica sets that this
		// process's placement doesn't have may have acknowledged writes.
		return nil
	}
	c := &comparison{Answers: map[int]*wire.SlotReport{}}
	c.identities = r.s.Identities()
	c.nodes = r.s.View.Locate(&placement.ReplicaSet{Nodes: c.identities})
	asked, witness := map[string]bool{}, map[string]bool{}
	for i, identity := range c.identities {
		// A node that is known to be down is left out, because waiting for it would leave no time to compare again.
		if n := c.nodes[i]; n.Addr == "" || !n.Passing || (r.opt.From != nil && !r.opt.From(n.ID)) {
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

// compare asks the nodes once for their checksums of the folder, and for their changes. If it returns answered, r.s has
// the changes of a quorum of every slot. It returns tryAgain if another comparison may succeed.
func (r *feedRead) compare(c *comparison) result {
	requests, incomparable := map[int]*wire.Request{}, false
	r.fan = fanOut{o: r.call, replies: make(chan wire.Reply, len(c.nodes)), add: func(_ string, p *wire.SlotReport) {
		r.opt.Pass.noteAges(p)
		i := slices.Index(c.identities, p.Node)
		req := requests[i]
		switch {
		case req == nil:
			// The reply names a node that wasn't asked: that node has taken over the address of the node that was
			// asked. Ignore the reply.
		case req.List.Since.Feed != 0 && p.Cursor.Feed != req.List.Since.Feed:
			delete(r.next.Feeds, p.Node) // its feed can't continue at the cursor: a newcomer in the next try
		case p.Cursor.Feed != 0 && listmerge.Comparable(p, req.List.Compare):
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
		case r.next.Epoch > r.s.View.Epoch(): // writes may go to replica sets that this process doesn't know
			return gaveUp
		case r.admitNewcomers(c):
			return answered
		case r.fan.pending > 0 && !r.fan.isSilentFor(r.c.timing.feedWait) && !r.fan.mayBypassSilentNodes(r.s, waited):
			return keepWaiting
		case r.fan.pending > 0 || incomparable:
			return gaveUp
		}
		return tryAgain
	})
}

// admitNewcomers reports whether enough of the nodes that have lost their change feeds hold the same records as the
// other nodes. If so, it adds the answers of both kinds to r.s, from which the next cursor is built.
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
		// Sums holds the node's checksums of the folder. Drop them, because the merge of the answers (r.s) would
		// misread the field as checksums of tombstones.
		p.Sums = nil
		r.addChanges(r.next.Feeds[p.Node], p)
	}
	return true
}
