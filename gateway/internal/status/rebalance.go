package status

import (
	"context"
	"math"
	"slices"

	"ringkv/gateway/cluster"
	"ringkv/gateway/internal/cached"
	"ringkv/gateway/nodeclient"
	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// A Rebalance reports the progress of a rebalance. Only the nodes know it, so they are queried on demand.
type Rebalance struct {
	askNode func(context.Context, placement.Member) (placement.Progress, error)
	last    *cached.Value[*placement.View, *cluster.Move]
}

// NewRebalance returns a Rebalance that asks each node with askNode.
func NewRebalance(askNode func(context.Context, placement.Member) (placement.Progress, error)) *Rebalance {
	return &Rebalance{askNode, cached.New[*placement.View, *cluster.Move](resultTTL)}
}

// Get returns the progress of the rebalance towards the placement of view, or nil if none is under way. It asks no
// node if the placement has never changed.
func (p *Rebalance) Get(ctx context.Context, view *placement.View) *cluster.Move {
	if len(view.Document().Log) == 0 {
		return nil
	}
	return p.last.Get(ctx, view, func(ctx context.Context, _ *cluster.Move) *cluster.Move {
		ctx, cancel := context.WithTimeout(ctx, nodeQueryTimeout)
		defer cancel()
		return sumProgress(view, nodeclient.AskAll(ctx, toMembers(view.Nodes()), p.askNode))
	})
}

// toMembers converts nodes of the ring to the type that package nodeclient takes.
func toMembers(nodes []placement.RingNode) []placement.Member {
	all := make([]placement.Member, len(nodes))
	for i, n := range nodes {
		all[i] = placement.Member{Member: hashring.Member{ID: n.ID}, Disk: n.Disk, Addr: n.Addr}
	}
	return all
}

// sumProgress sums up the nodes' progress towards the placement of view. It returns nil if all passing
// nodes are in sync.
func sumProgress(view *placement.View, progress map[string]placement.Progress) *cluster.Move {
	doc := view.Document()
	move := &cluster.Move{To: doc.Generation, Why: doc.Why, Waiting: []string{}}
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
		return nil
	}
	move.From = max(oldest, 1) - 1
	copies := map[string]int{} // per node, its replicas of slots that changed since oldest
	for slot := range doc.Slots {
		if view.ReplicaSet(slot).Epoch < oldest {
			continue
		}
		for _, o := range view.Replicas(slot) {
			if o.Passing {
				copies[o.ID]++
				move.Slots++
			}
		}
	}
	move.Settled = move.Slots
	for _, id := range move.Waiting {
		if s, answered := progress[id]; answered && s.Generation >= doc.Generation {
			move.Settled -= min(s.Unsettled, copies[id])
		} else {
			move.Settled -= copies[id]
		}
	}
	if move.Slots > 0 {
		move.Progress = math.Floor(1000*float64(move.Settled)/float64(move.Slots)) / 1000
	}
	slices.Sort(move.Waiting)
	return move
}
