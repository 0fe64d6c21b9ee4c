package coordinator

import (
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// This file chooses the nodes that one round of a list asks, and waits for a quorum of every slot.

// collect asks nodes for their keys, until the answers include a quorum of every slot.
//
// If all nodes are healthy, it first leaves out as many nodes as the quorums can spare, silent ones first.
// It leaves none out for a Scan, a Snapshot, a hold or a deletion, or if ReadOptions.Digest or From is set. Nor does it for a list with
// values if there are more nodes than replicas, since each node then has different values to send.
//
// Normally each value comes from only one node, in the nearest zone. If some node is unlikely to send its share of the
// values, and that share is too large to read key by key, all nodes send all of their values.
func (l *listing) collect(s *listmerge.Round) result {
	nodes, all := s.View.Nodes(), len(s.View.Document().Nodes)
	l.nodes, l.asked = nodes, make(map[string]bool, all)
	l.fan = fanOut{o: l.call, replies: make(chan wire.Reply, knownNodes(s.View)),
		add: func(node string, report *wire.SlotReport) {
			s.Add(report)
			l.opt.Pass.noteAges(report)
			if s.IsCopying(report) {
				l.c.catchingUp.add(node, catchingUpTTL)
			}
		}}
	enough, turn := len(nodes), int(l.c.listRotation.Add(1))%max(len(nodes), 1)
	s.Moving = slices.ContainsFunc(nodes, func(n placement.RingNode) bool { return l.c.catchingUp.has(n.ID) })
	nodes = slices.Concat(nodes[turn:], nodes[:turn])
	nodes = l.silentLast(nodes)
	l.lineup = lineup{nodes: len(nodes), eachHoldsAll: all == len(s.View.Replicas(0))}
	if l.distances.Differ() && !s.Moving && l.opt.From == nil {
		nodes = l.nearestFirst(nodes)
		l.lineup.nearZone = l.nearCopy(nodes)
	}
	hasNearZone := l.lineup.nearZone > 0
	wantsEachAnswer := l.follow != nil || l.opt.Digest || l.opening != nil
	needsEachNode := wantsEachAnswer || l.opt.From != nil || l.opt.Pass.IsHolding() || l.deletionStep() != 0
	needsEachShare := l.opt.Values && !l.lineup.eachHoldsAll && !hasNearZone
	if len(nodes) == all && !needsEachNode && !needsEachShare {
		enough -= s.Spare()
		if hasNearZone {
			var identities []string
			for _, n := range nodes {
				identities = append(identities, placement.Identity(n.ID, n.Disk))
			}
			enough = min(enough, l.withoutFarthest(s, s.View.Generation(), identities))
		}
	}
	l.allValues = l.allValues || (!hasNearZone && l.wanted/all > listReads && l.mayLackAShare(s, all))
	for _, n := range nodes[:enough] {
		l.send(s, n.ID, n.Addr, n.Slots)
	}
	if l.deletionStep() == wire.CommitDeletion { // without the last answer, the deletion's keys have to be listed
		return l.gather(s, true, l.c.timing.feedWait)
	}
	return l.gather(s, l.opt.Values || wantsEachAnswer, 0)
}

func (l *listing) deletionStep() wire.DeletionStep {
	if l.deletions == nil {
		return 0
	}
	return l.deletions.Step
}

// mayLackAShare reports whether some node is unlikely to send its share of the values. all counts the placement's nodes.
func (l *listing) mayLackAShare(s *listmerge.Round, all int) bool {
	if s.Moving || slices.ContainsFunc(l.nodes, func(n placement.RingNode) bool { return l.hangs(n.ID) }) {
		return true
	}
	isSilent := func(n placement.RingNode) bool { return l.c.peers.Silent(n.ID) }
	return !l.lineup.eachHoldsAll && (len(l.nodes) < all || slices.ContainsFunc(l.nodes, isSilent))
}

// knownNodes returns the most nodes that a round can ask: those of the placement, and the members outside it.
func knownNodes(view *placement.View) int {
	doc, members := view.Document(), view.Members()
	known := len(doc.Nodes)
	for i := range members {
		if !doc.Has(members[i].ID, members[i].Disk) {
			known++
		}
	}
	return known
}

// askRemaining hedges to the nodes that weren't asked at first. It returns false if there are none.
func (l *listing) askRemaining(s *listmerge.Round) bool {
	before := len(l.asked)
	for _, n := range l.nodes {
		l.send(s, n.ID, n.Addr, n.Slots)
	}
	return len(l.asked) > before
}

// isExpected reports whether a node was asked, and isn't known to be slow.
func (l *listing) isExpected(node string) bool { return l.asked[node] && !l.c.peers.Silent(node) }

// isFeedAwaited reports whether a node's answer is worth a wait, so that the node keeps its feed.
func (l *listing) isFeedAwaited(node string) bool {
	return l.isExpected(node) || (l.keepsAllFeeds && l.asked[node])
}

// awaitsLiveNode reports whether an answer is still to come from a node that answers other requests. A silent node counts
// only if reads of single keys would have to wait for it, too.
func (l *listing) awaitsLiveNode(s *listmerge.Round) bool {
	return l.fan.pending > 0 && slices.ContainsFunc(l.nodes, func(n placement.RingNode) bool {
		isPending := l.asked[n.ID] && s.Parts[placement.Identity(n.ID, n.Disk)] == nil
		return isPending && (l.isExpected(n.ID) || (!l.hangs(n.ID) && l.othersCannotRepair(n.ID)))
	})
}

// othersCannotRepair reports whether some other node than this one is known to accept no read repairs at present.
func (l *listing) othersCannotRepair(node string) bool {
	return slices.ContainsFunc(l.nodes, func(n placement.RingNode) bool {
		return n.ID != node && (l.c.catchingUp.has(n.ID) || l.c.refusingNodes.has(n.ID) || l.c.fullDisks.has(n.ID))
	})
}

// gather receives answers until they include a quorum of every slot. If all is set, it also waits for the remaining
// nodes until they are late or silent. It waits at least stragglerWait for nodes that are alive.
//
// Many lists may wait here at once, so waiting must be cheap. While answers are pending, gather only asks whether some
// slot lacks a quorum, and not which do.
func (l *listing) gather(s *listmerge.Round, all bool, stragglerWait time.Duration) result {
	// answersChecked is how many nodes had answered when some slot last lacked a quorum. widened says that all other
	// replicas of such slots have been asked since.
	answersChecked, widened := -1, false
	return l.fan.gather(func(stalled bool, waited time.Duration) result {
		pending := l.fan.pending > 0
		if !stalled || (pending && ((waited < l.c.timing.feedWait && l.follow.Awaits(s, l.isFeedAwaited)) ||
			(waited < stragglerWait && l.awaitsLiveNode(s)))) {
			if !all && s.HasQuorum() {
				return answered
			}
			return keepWaiting
		}
		if s.HasQuorum() || (!pending && l.lineup.nearZone > 0 && s.IsCovered()) {
			return answered
		}
		if l.askRemaining(s) {
			return keepWaiting
		}
		if answersChecked != len(s.Parts) {
			if pending && s.IsCovered() {
				return answered
			}
			answersChecked, widened = len(s.Parts), false
		}
		var open []int
		if !pending {
			open = s.UncoveredSlots()
		}
		switch {
		case !pending && len(open) == 0:
			return answered
		case pending && (widened || waited < listSlow):
			return keepWaiting
		case !pending && slices.ContainsFunc(open, s.IsBehind) && l.awaitPlacement(s.View):
			return tryAgain
		case !pending && l.discoverReplicaSets(s, open):
			answersChecked = -1
			return keepWaiting
		}
		// Also ask all other replicas of the slots that lack a quorum. That includes earlier replicas that have left
		// the placement, and nodes that fail their health checks, since both may still answer.
		for _, n := range s.Unasked(l.asked) {
			l.send(s, n.ID, n.Addr, hashring.Slots)
		}
		widened = true
		if l.fan.pending == 0 {
			return tryAgain
		}
		return keepWaiting
	})
}

// awaitPlacement waits briefly for a placement later than that of view, and reports whether one has arrived. Without
// that placement, the list needs a read in every moved slot to find the slot's replicas.
func (l *listing) awaitPlacement(view *placement.View) bool {
	if !l.awaited {
		l.awaited = true
		for until := time.Now().Add(l.c.timing.placementWait); l.c.view().Generation() == view.Generation() &&
			l.ctx.Err() == nil && time.Now().Before(until) && until.Before(l.deadline); {
			poll.Pause(l.ctx, 5*time.Millisecond)
		}
	}
	return l.c.view().Generation() != view.Generation()
}

// discoverReplicaSets finds the current replica sets of slots that have moved without this process knowing. The
// process may have lost touch with Consul, or may know a placement that Consul has since lost. A read of any key in
// a slot finds its set, since a node that refuses the read names its own replica set. The result says whether any
// set was found.
func (l *listing) discoverReplicaSets(s *listmerge.Round, slots []int) (learned bool) {
	var mu sync.Mutex // guards s.Later and learned
	var reads errgroup.Group
	reads.SetLimit(listReads)
	isKnown := func(slot int) bool { return !s.IsBehind(slot) }
	for _, slot := range slices.DeleteFunc(slices.Clone(slots), isKnown) {
		reads.Go(func() error {
			o, err := l.c.begin(l.ctx, listmerge.SomeKey(slot))
			if err != nil {
				return err
			}
			o.nodeFilter, o.began, o.deadline = l.opt.From, l.began, l.deadline
			if _, err := o.queryQuorum(versionsOnly); err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			s.Later[slot], learned = o.set, true
			return nil
		})
	}
	if err := reads.Wait(); err != nil {
		l.errs.add(nodeUnable, "placement", err.Error())
		l.overloaded = l.overloaded || errors.Is(err, limits.ErrOverloaded)
	}
	return learned
}

// send asks a node for its keys. slots is how many slots it holds.
func (l *listing) send(s *listmerge.Round, id, addr string, slots int) {
	if l.asked[id] || (l.opt.From != nil && !l.opt.From(id)) {
		return
	}
	sends := shareOf(len(l.asked), l.lineup, l.opt.Values, l.allValues)
	l.asked[id] = true
	req := &wire.Request{Op: wire.OpList, Key: l.prefix, After: l.after,
		Limit: s.Limit(l.wanted, slots), Generation: s.View.Generation(),
		HeadOnly: sends == noValues,
		Even:     sends == evenValues || sends == heldValues,
		Odd:      sends == oddValues || sends == heldValues,
		List: wire.ListOptions{Separator: s.Separator, ShortPage: l.opt.Values, SumBefore: s.SumBefore, UpTo: s.UpTo,
			Follow: l.follow != nil && l.follow.Trail == nil,
			Sizes:  l.opt.Values && l.opt.Sizes, Proofs: l.opt.LastReplica != nil,
			Deletions: l.deletions},
	}
	if l.opening != nil {
		l.opening.ask(id, addr, &req.List)
	}
	l.opt.ask(l.call, l.prefix, &req.List)
	l.fan.send(id, addr, req)
}
