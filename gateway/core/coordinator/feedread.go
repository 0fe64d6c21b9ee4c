package coordinator

import (
	"maps"
	"slices"
	"time"

	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/distance"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// A feedRead asks each node's change feed, its log of recently written keys, for the changes after a Cursor.
type feedRead struct {
	*call
	prefix      string
	since, next *listmerge.Trail
	opt         FollowOptions
	// needsEachNode says that since comes from a bookmark, so even a slow node is asked and briefly waited for.
	needsEachNode bool
	// deletions is nil unless some node has missed a recursive delete.
	deletions *wire.DeletionOptions

	// s and fan hold the state of one request to the nodes for their changed keys. Both are reset for each retry.
	s   *listmerge.Round // collects the nodes' answers
	fan fanOut
}

// read asks the nodes for their changes until the answers include a quorum of every replica set that may have stored a
// change.
//
// ErrCursorLost makes the caller list the whole folder, which costs far more, and all gateways would do so together. So
// read returns that error only if a full list can succeed where the change feeds can't, and never because all nodes are
// slow.
func (r *feedRead) read() error {
	for {
		r.s, r.fan = r.c.newListRound(), fanOut{o: r.call, add: r.add}
		r.s.Cached, r.s.Changes = r.opt.Cached, true
		res := r.collect()
		switch {
		case res == answered && learnDeletions(r.s, &r.deletions):
			r.extendDeadline(time.Now(), r.c.timing.timeout)
		case res == answered:
			return r.awaitPlacement()
		case res == tryAgain && r.scanMayHelp() && time.Now().Before(r.deadline):
			return ErrCursorLost
		case res == gaveUp || r.overloaded || r.fan.backlog || !r.backOffList():
			return r.newListError("too few nodes say which keys have changed")
		}
	}
}

// scanMayHelp reports whether listing the folder in full could succeed where reading the nodes' change feeds has
// failed. That is so if the cursor has no position in some node's feed, since a full list can use that node. It is
// also so if the cursor goes back to an earlier placement: the feeds need a quorum of that placement's replica sets
// too, whereas a full list doesn't need sets that have been fenced off since.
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
	if !r.s.Covers(r.since.Generation, among(usable)) {
		for _, n := range r.s.View.Down() {
			r.errs.add(nodeDown, n.ID, "is not passing its check")
		}
		return tryAgain
	}
	r.fan.replies = make(chan wire.Reply, len(nodes))
	// answersChecked is how many nodes had answered when their answers last fell short of a quorum of every replica
	// set. That check is repeated only after another answer.
	asked, answersChecked := 0, -1
	sendTo := func(upTo int) {
		for ; asked < upTo; asked++ {
			r.fan.send(nodes[asked].ID, nodes[asked].Addr, r.request(r.since.Feeds[usable[asked]].At))
		}
	}
	if r.needsEachNode {
		first = len(nodes)
	}
	sendTo(first)
	return r.fan.gather(func(stalled bool, waited time.Duration) result {
		wantsLateNode := (r.opt.AwaitsAll && !r.fan.awaitsOnlySilentNodes()) || (r.needsEachNode && r.fan.pending > 0)
		if !stalled || (wantsLateNode && waited < r.c.timing.feedWait) {
			return keepWaiting
		}
		if answersChecked != len(r.s.Parts) && r.s.Covers(r.since.Generation, r.s.Answered) {
			return answered
		}
		answersChecked = len(r.s.Parts)
		sendTo(len(nodes))
		isOverdue := answersChecked > 0 && r.fan.isSilentFor(r.c.timing.feedWait)
		if r.fan.pending == 0 || (r.scanMayHelp() && (isOverdue || r.fan.mayBypassSilentNodes(r.s, waited))) {
			return tryAgain
		}
		return keepWaiting
	})
}

// request returns the request for a node's changes after a position in its feed.
func (r *feedRead) request(since wire.Cursor) *wire.Request {
	req := &wire.Request{Op: wire.OpList, Key: r.prefix, Limit: wire.MaxList, Generation: r.s.View.Generation(),
		HeadOnly: !r.opt.Values, List: wire.ListOptions{Follow: true, Since: since, Separator: r.opt.Separator,
			Deletions: r.deletions}}
	r.opt.ask(r.call, r.prefix, &req.List)
	return req
}

// candidates returns the nodes whose change feeds can be asked, how many of them to ask at first, and their
// identities. Nodes that are unlikely to answer come last. If the quorums allow it, one healthy node is also left
// for later, a different one each time, or the farthest ones. None is left for later if the caller has selected the nodes
// (ReadOptions.From), or wants all of them to hold writes at the same time.
func (r *feedRead) candidates() (nodes []placement.Replica, first int, identities []string) {
	all := slices.Sorted(maps.Keys(r.since.Feeds))
	turn := int(r.c.listRotation.Add(1)) % max(len(all), 1)
	all = slices.Concat(all[turn:], all[:turn])
	distance.NearestFirst(r.distances, all, placement.NodeID)
	located := r.s.View.Locate(&placement.ReplicaSet{Nodes: all})
	nodes, identities = make([]placement.Replica, 0, len(all)), make([]string, 0, len(all))
	for i := range all {
		n := located[i]
		if _, has := r.next.Feeds[all[i]]; !has || n.Addr == "" ||
			(r.opt.From != nil && !r.opt.From(n.ID)) {
			continue
		}
		place := len(nodes)
		if n.Passing && !r.c.peers.Silent(n.ID) {
			place, first = first, first+1
		}
		nodes, identities = slices.Insert(nodes, place, n), slices.Insert(identities, place, all[i])
	}
	if r.opt.From == nil && !r.opt.Pass.IsHolding() && first > 0 {
		if near := r.withoutFarthest(r.s, r.since.Generation, identities[:first]); near < first {
			first = near
		} else if enough, _ := r.s.CoversByCount(r.since.Generation, among(identities[:first-1])); enough {
			first--
		}
	}
	return nodes, first, identities
}

// among returns a function that reports whether a node is one of these.
func among(identities []string) func(identity string) bool {
	set := make(map[string]bool, len(identities))
	for _, identity := range identities {
		set[identity] = true
	}
	return func(identity string) bool { return set[identity] }
}

// add merges one node's changed keys into the answers. If the node can't continue its change feed at the cursor, as
// after a restart, add drops the node from the next cursor instead.
func (r *feedRead) add(_ string, p *wire.SlotReport) {
	r.opt.Pass.noteAges(p)
	position := r.since.Feeds[p.Node]
	if p.Cursor.Feed == 0 || p.Cursor.Feed != position.At.Feed {
		delete(r.next.Feeds, p.Node)
		return
	}
	r.addChanges(position, p)
}

// addChanges adds the changes that a node has reported after position in its change feed to the answers in r.s.
func (r *feedRead) addChanges(position listmerge.Feed, p *wire.SlotReport) {
	answer := *p
	answer.Records = position.With(p.Records)
	if r.opt.Skip != nil {
		answer.Records = slices.DeleteFunc(answer.Records, func(rec record.Record) bool { return r.opt.Skip(rec.Key) })
	}
	r.s.Add(&answer)
	r.next.Epoch = max(r.next.Epoch, p.Epoch)
}

// awaitPlacement handles nodes that report a later epoch than this process knows. It waits briefly for the placement
// with that epoch, and returns ErrCursorLost unless the answers include a quorum of its replica sets too. It compares
// epochs and not generations, because a new placement can reuse the generation of one that Consul has lost.
func (r *feedRead) awaitPlacement() error {
	if r.next.Epoch <= r.s.View.Epoch() {
		return nil
	}
	for r.c.view().Epoch() < r.next.Epoch {
		if time.Since(r.began) > 5*listSlow || !r.backOffList() {
			return ErrCursorLost
		}
	}
	r.s.MoveTo(r.c.view())
	if !r.s.Covers(r.since.Generation, r.s.Answered) {
		return ErrCursorLost
	}
	return nil
}
