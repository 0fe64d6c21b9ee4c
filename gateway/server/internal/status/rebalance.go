package status

import (
	"context"
	"math"
	"slices"
	"time"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/base/cached"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
)

// A Rebalance reports the progress of a rebalance. Only the nodes know it, so they are queried on demand.
type Rebalance struct {
	askNode func(context.Context, placement.Member) (placement.Progress, error)
	last    *cached.Value[*placement.View, *diagnosis.Move]
	paces   map[string]pace // by node id; only the caller that computes last uses it
}

// NewRebalance returns a Rebalance that asks each node with askNode.
func NewRebalance(askNode func(context.Context, placement.Member) (placement.Progress, error)) *Rebalance {
	return &Rebalance{askNode: askNode, last: cached.New[*placement.View, *diagnosis.Move](resultTTL)}
}

// Get returns the progress of the rebalance towards the placement of view, or nil if none is under way. It asks no
// node if the placement has never changed.
func (p *Rebalance) Get(ctx context.Context, view *placement.View) *diagnosis.Move {
	if len(view.Document().Log) == 0 {
		return nil
	}
	return p.last.Get(ctx, view, func(ctx context.Context, previous *diagnosis.Move) *diagnosis.Move {
		ctx, cancel := context.WithTimeout(ctx, nodeQueryTimeout)
		defer cancel()
		move, shares := sumProgress(view, nodeclient.AskAll(ctx, toMembers(view.Nodes()), p.askNode))
		if move == nil {
			return nil
		}
		if previous == nil || previous.To != move.To {
			p.paces = map[string]pace{}
		}
		move.Left = p.timeLeft(shares)
		return move
	})
}

// A moveShare is the part of a rebalance that a waiting node has, in slots.
type moveShare struct {
	answered        bool // the node has said how far it is with the present generation
	gained, lacking int
	resumed         int // see placement.Progress.Resumed
}

// timeLeft returns the time that the slowest node still needs, or 0 unless the rates of all are known.
func (p *Rebalance) timeLeft(shares map[string]moveShare) time.Duration {
	var times []time.Duration
	for id, share := range shares {
		pace, left := p.paces[id], time.Duration(0)
		// A node first compares the slots that it keeps, which says nothing about its rate of copying.
		if share.answered && share.lacking <= share.gained {
			left = pace.observe(paceSample{at: time.Now(), lacking: share.lacking, resumed: share.resumed})
		}
		p.paces[id] = pace
		times = append(times, left)
	}
	if slices.Contains(times, 0) {
		return 0
	}
	return slices.Max(times)
}

// toMembers converts nodes of the ring to the type that package nodeclient takes.
func toMembers(nodes []placement.RingNode) []placement.Member {
	all := make([]placement.Member, len(nodes))
	for i, n := range nodes {
		all[i] = n.Member()
	}
	return all
}

// sumProgress sums up the nodes' progress towards the placement of view. It also returns the share of each
// waiting node. It returns nil if all passing nodes are in sync.
func sumProgress(view *placement.View, progress map[string]placement.Progress) (*diagnosis.Move, map[string]moveShare) {
	doc := view.Document()
	move := &diagnosis.Move{To: doc.Generation, Why: doc.Why, Waiting: []string{}}
	oldest := doc.Generation
	for _, n := range view.Nodes() {
		s, answered := progress[n.ID]
		if answered && s.Generation >= doc.Generation && s.Unsettled == 0 {
			continue
		}
		move.Waiting = append(move.Waiting, n.ID)
		if answered {
			if s.Unsettled == 0 { // the node hasn't seen the later generations yet
				s.Oldest = s.Generation + 1
			}
			oldest = min(oldest, s.Oldest)
		}
	}
	if len(move.Waiting) == 0 {
		return nil, nil
	}
	move.From = max(oldest, 1) - 1
	changed, gained := countReplicas(view, oldest)
	shares := map[string]moveShare{}
	for _, n := range view.Nodes() {
		s, answered := progress[n.ID]
		share := moveShare{answered: answered && s.Generation >= doc.Generation, gained: gained[n.ID], lacking: gained[n.ID]}
		if share.answered {
			share.lacking, share.resumed = max(min(s.Unsettled, changed[n.ID])-s.Prefilled, 0), s.Resumed
		}
		if slices.Contains(move.Waiting, n.ID) {
			shares[n.ID] = share
		}
		// A replica that stays on its node counts only while it isn't in sync, and never as progress.
		move.Slots += max(share.gained, share.lacking)
		move.Settled += max(share.gained-share.lacking, 0)
	}
	if move.Slots > 0 {
		move.Progress = math.Floor(1000*float64(move.Settled)/float64(move.Slots)) / 1000
	}
	slices.Sort(move.Waiting)
	return move, shares
}

// countReplicas returns, by node id, the replicas of the slots that have changed in generation oldest or later, and
// how many of them the node has to copy.
func countReplicas(view *placement.View, oldest uint64) (changed, gained map[string]int) {
	changed, gained = map[string]int{}, map[string]int{}
	for slot := range view.Document().Slots {
		set := view.ReplicaSet(slot)
		if set.Epoch < oldest {
			continue
		}
		for _, identity := range set.Nodes {
			id := placement.NodeID(identity)
			changed[id]++
			if !hasKept(view.History(slot), identity, oldest) {
				gained[id]++
			}
		}
	}
	return changed, gained
}

// hasKept reports whether a node has been in each replica set of a slot's history since before generation oldest.
func hasKept(history []*placement.ReplicaSet, identity string, oldest uint64) bool {
	for _, set := range slices.Backward(history) {
		if !set.Has(identity) {
			return false
		}
		if set.Epoch < oldest {
			return true
		}
	}
	return false
}
