package coordinator

import (
	"maps"
	"slices"
	"time"

	"ringkv/gateway/internal/merge"
	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
)

// A feedRead asks the nodes for the changes behind a Cursor.
type feedRead struct {
	*call
	prefix      string
	since, next *merge.Trail
	opt         FollowOptions

	// These describe one attempt.
	s   *merge.Round // collects the nodes' answers
	fan fanOut
}

// read asks until the answers include a quorum of every replica set that matters.
//
// A Scan costs far more, and a fleet of gateways would begin theirs together. So read gives the
// cursor up only if a Scan can do what the feeds can't, and never because all nodes are slow.
func (r *feedRead) read() error {
	for {
		r.s, r.fan = r.c.newListRound(), fanOut{o: r.call, add: r.add}
		r.s.Cached, r.s.Changes = r.opt.Cached, true
		res := r.collect()
		switch {
		case res == answered:
			return r.awaitPlacement()
		case res == again && r.scanMayHelp() && time.Now().Before(r.deadline):
			return ErrCursorLost
		case res == gaveUp || r.overloaded || r.fan.backlog || !r.pauseList():
			return r.listFailed("too few nodes say which keys have changed")
		}
	}
}

// scanMayHelp reports whether a list could succeed where the feeds haven't. It can use nodes that
// have no feed, and it needs no replica sets that are fenced off by now.
func (r *feedRead) scanMayHelp() bool {
	doc := r.s.View.Document()
	return r.since.Generation != doc.Generation || slices.ContainsFunc(doc.Nodes,
		func(n placement.Node) bool {
			_, has := r.next.Feeds[placement.Identity(n.ID, n.Disk)]
			return !has
		})
}

// collect is one attempt. It returns again if the nodes that can be reached are too few.
func (r *feedRead) collect() result {
	nodes, first, usable := r.candidates()
	if !r.s.Covers(r.since.Generation, func(identity string) bool { return slices.Contains(usable, identity) }) {
		for _, n := range r.s.View.Down() {
			r.errs.add(nodeDown, n.ID, "is not passing its check")
		}
		return again
	}
	r.fan.replies = make(chan wire.Reply, len(nodes))
	asked, judged := 0, -1 // judged is the number of answers that were last found too few
	sendTo := func(upTo int) {
		for ; asked < upTo; asked++ {
			r.fan.send(nodes[asked].ID, nodes[asked].Addr, &wire.Request{Op: wire.OpList, Key: r.prefix,
				Limit: wire.MaxList, Generation: r.s.View.Generation(), HeadOnly: !r.opt.Values,
				List: wire.ListOptions{Follow: true, Since: r.since.Feeds[usable[asked]].At, Pause: r.opt.Pause}})
		}
	}
	sendTo(first)
	return r.fan.gather(func(stalled bool, waited time.Duration) result {
		if !stalled {
			return waiting
		}
		if judged != len(r.s.Parts) && r.s.Covers(r.since.Generation, r.s.Answered) {
			return answered
		}
		judged = len(r.s.Parts)
		sendTo(len(nodes))
		if r.fan.pending == 0 || judged > 0 && waited > max(r.fan.late, r.c.timing.feedWait) && r.scanMayHelp() {
			return again
		}
		return waiting
	})
}

// candidates returns the nodes whose feeds can be asked, with their identities, and how many of them
// to ask at first. Nodes that are unlikely to answer are left for later. So is a spare one, in
// turns, unless the caller has chosen the nodes, or wants all of them to pause at the same time.
func (r *feedRead) candidates() (nodes []placement.Replica, first int, identities []string) {
	all := slices.Sorted(maps.Keys(r.since.Feeds))
	located, turn := r.s.View.Locate(&placement.ReplicaSet{Nodes: all}), int(r.c.listed.Add(1))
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

// add takes in a node's answer.
func (r *feedRead) add(_ string, p *wire.SlotReport) {
	position := r.since.Feeds[p.Node]
	if p.Cursor.Feed == 0 || p.Cursor.Feed != position.At.Feed {
		delete(r.next.Feeds, p.Node)
		return
	}
	answer := *p
	answer.Records = position.With(p.Records)
	r.s.Add(&answer)
	r.next.Epoch = max(r.next.Epoch, p.Epoch)
}

// awaitPlacement makes sure that the answers also cover replica sets which nodes knew of before
// this program did. The placement that has them is usually on its way. A view's generation doesn't show
// that it has them: if Consul has lost a placement, another one can get the same number.
func (r *feedRead) awaitPlacement() error {
	if r.next.Epoch <= r.s.View.Epoch() {
		return nil
	}
	for r.c.view().Epoch() < r.next.Epoch {
		if time.Since(r.began) > 5*listSlow || !r.pauseList() {
			return ErrCursorLost
		}
	}
	r.s.View = r.c.view()
	for _, p := range r.s.Parts {
		p.Same = false // Same referred to the previous placement
	}
	if !r.s.Covers(r.since.Generation, r.s.Answered) {
		return ErrCursorLost
	}
	return nil
}
