package coordinator

import (
	"maps"
	"slices"
	"time"

	"ringkv/gateway/internal/merge"
	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
)

// A feedRead asks the nodes' change feeds for the changes after a Cursor.
type feedRead struct {
	*call
	prefix      string
	since, next *merge.Trail
	opt         FollowOptions

	// The next two fields are reset for each attempt.
	s   *merge.Round // collects the nodes' answers
	fan fanOut
}

// read asks the nodes for their changes until the answers include a quorum of every replica set that may have
// stored a change.
//
// A Scan costs far more, and all gateways would begin their scans together. So read returns ErrCursorLost only if a
// Scan can succeed where the feeds can't, and never because all nodes are slow.
func (r *feedRead) read() error {
	for {
		r.s, r.fan = r.c.newListRound(), fanOut{o: r.call, add: r.add}
		r.s.Cached, r.s.Changes = r.opt.Cached, true
		res := r.collect()
		switch {
		case res == answered:
			return r.awaitPlacement()
		case res == tryAgain && r.scanMayHelp() && time.Now().Before(r.deadline):
			return ErrCursorLost
		case res == gaveUp || r.overloaded || r.fan.backlog || !r.backOffList():
			return r.newListError("too few nodes say which keys have changed")
		}
	}
}

// scanMayHelp reports whether a Scan could succeed where the change feeds haven't. A Scan can use nodes that have
// no feed, and doesn't need replica sets that have been fenced off since the cursor was made.
func (r *feedRead) scanMayHelp() bool {
	doc := r.s.View.Document()
	return r.since.Generation != doc.Generation || slices.ContainsFunc(doc.Nodes,
		func(n placement.Node) bool {
			_, has := r.next.Feeds[placement.Identity(n.ID, n.Disk)]
			return !has
		})
}

// collect makes one attempt to read the change feeds. It returns tryAgain if too few nodes can be reached.
func (r *feedRead) collect() result {
	nodes, first, usable := r.candidates()
	if !r.s.Covers(r.since.Generation, func(identity string) bool { return slices.Contains(usable, identity) }) {
		for _, n := range r.s.View.Down() {
			r.errs.add(nodeDown, n.ID, "is not passing its check")
		}
		return tryAgain
	}
	r.fan.replies = make(chan wire.Reply, len(nodes))
	// answersChecked is the number of answers at the last check that found too few.
	asked, answersChecked := 0, -1
	sendTo := func(upTo int) {
		for ; asked < upTo; asked++ {
			r.fan.send(nodes[asked].ID, nodes[asked].Addr, r.request(r.since.Feeds[usable[asked]].At))
		}
	}
	sendTo(first)
	return r.fan.gather(func(stalled bool, waited time.Duration) result {
		if !stalled {
			return keepWaiting
		}
		if answersChecked != len(r.s.Parts) && r.s.Covers(r.since.Generation, r.s.Answered) {
			return answered
		}
		answersChecked = len(r.s.Parts)
		sendTo(len(nodes))
		if r.fan.pending == 0 ||
			answersChecked > 0 && waited > max(r.fan.lateAfter, r.c.timing.feedWait) && r.scanMayHelp() {
			return tryAgain
		}
		return keepWaiting
	})
}

// request returns the request for a node's changes after a position in its feed.
func (r *feedRead) request(since wire.Cursor) *wire.Request {
	return &wire.Request{Op: wire.OpList, Key: r.prefix, Limit: wire.MaxList, Generation: r.s.View.Generation(),
		HeadOnly: !r.opt.Values, List: wire.ListOptions{Follow: true, Since: since, Pause: r.opt.Pause}}
}

// candidates returns the nodes whose feeds can be asked, how many of them to ask at first, and their identities.
// Nodes that are unlikely to answer are left for later. One spare node is left for later too, in rotation, unless
// the caller has chosen the nodes, or wants all of them to pause at the same time.
func (r *feedRead) candidates() (nodes []placement.Replica, first int, identities []string) {
	all := slices.Sorted(maps.Keys(r.since.Feeds))
	located, turn := r.s.View.Locate(&placement.ReplicaSet{Nodes: all}), int(r.c.listRotation.Add(1))
	for i := range all {
		i = (i + turn) % len(all)
		n := located[i]
		if _, has := r.next.Feeds[all[i]]; !has || n.Addr == "" ||
			r.opt.From != nil && !r.opt.From(n.ID) {
			continue
		}
		place := len(nodes)
		if n.Passing && !r.c.peers.Silent(n.ID) {
			place, first = first, first+1
		}
		nodes, identities = slices.Insert(nodes, place, n), slices.Insert(identities, place, all[i])
	}
	if r.opt.From == nil && r.opt.Pause == 0 && first > 0 {
		if enough, _ := r.s.CoversByCount(r.since.Generation, func(identity string) bool {
			return slices.Contains(identities[:first-1], identity)
		}); enough {
			first--
		}
	}
	return nodes, first, identities
}

// add merges one node's changes into the round. If the node's feed isn't the feed that the cursor points into, add
// drops the node from the next cursor instead.
func (r *feedRead) add(_ string, p *wire.SlotReport) {
	position := r.since.Feeds[p.Node]
	if p.Cursor.Feed == 0 || p.Cursor.Feed != position.At.Feed {
		delete(r.next.Feeds, p.Node)
		return
	}
	r.addChanges(position, p)
}

// addChanges adds a node's changes after a position to the round.
func (r *feedRead) addChanges(position merge.Feed, p *wire.SlotReport) {
	answer := *p
	answer.Records = position.With(p.Records)
	r.s.Add(&answer)
	r.next.Epoch = max(r.next.Epoch, p.Epoch)
}

// awaitPlacement makes sure that the answers also cover replica sets that the nodes learned of before this process
// did. The placement with those sets usually arrives soon. It compares epochs and not generations, because a new
// placement can reuse the generation of a placement that Consul has lost.
func (r *feedRead) awaitPlacement() error {
	if r.next.Epoch <= r.s.View.Epoch() {
		return nil
	}
	for r.c.view().Epoch() < r.next.Epoch {
		if time.Since(r.began) > 5*listSlow || !r.backOffList() {
			return ErrCursorLost
		}
	}
	r.s.View = r.c.view()
	for _, p := range r.s.Parts {
		p.Same = false // the node compared its placement with the previous view, not with this view
	}
	if !r.s.Covers(r.since.Generation, r.s.Answered) {
		return ErrCursorLost
	}
	return nil
}
