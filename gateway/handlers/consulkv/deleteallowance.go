package consulkv

import (
	"context"
	"math"
	"slices"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/nodeclient"
)

// This file keeps atomic recursive deletes from evicting their own undo. History is sized for one copy of all keys, and a
// transaction adds a second one. That is harmless for one small folder, but not if a script deletes thousands of them. So
// the additional copies get a small part of history, and once that is spent, folders are deleted key by key.

const (
	// allowanceShare divides the capacity of history. A gateway may spend one part at once, and gets it back over
	// allowancePeriod.
	allowanceShare  = 50
	allowancePeriod = 24 * time.Hour
	// A node whose history of the last recentPeriod takes more than one part in recentShare of its capacity allows no
	// copies. That stops a deletion that is spread over many gateways, each with an allowance of its own.
	recentShare  = 4
	recentPeriod = time.Hour

	capacityMaxAge  = 10 * time.Second
	capacityTimeout = time.Second
)

// A historyAllowance is a token bucket for bytes of history. It is safe for concurrent use. A nil one has no limit.
type historyAllowance struct {
	nodes nodeclient.Cluster

	turn     chan struct{} // held while the nodes are asked; guards the rest
	size     float64       // the bucket's capacity, by the nodes' last responses
	askedAt  time.Time
	spent    float64
	refilled time.Time
}

func newHistoryAllowance(nodes nodeclient.Cluster) *historyAllowance {
	if nodes.Capacity == nil {
		return nil
	}
	return &historyAllowance{nodes: nodes, turn: make(chan struct{}, 1)}
}

// spend takes so many bytes, and reports whether they were left.
func (a *historyAllowance) spend(ctx context.Context, bytes int64) bool {
	return a.check(ctx, bytes, true)
}

// has reports whether so many bytes are left.
func (a *historyAllowance) has(ctx context.Context, bytes int64) bool {
	return a.check(ctx, bytes, false)
}

func (a *historyAllowance) check(ctx context.Context, bytes int64, spends bool) bool {
	if a == nil {
		return true
	}
	select {
	case a.turn <- struct{}{}:
		defer func() { <-a.turn }()
	case <-ctx.Done():
		return false
	}
	if time.Since(a.askedAt) > capacityMaxAge {
		// Other requests get this result too, so it doesn't end with this request's context.
		a.size = float64(a.smallestCapacity(context.WithoutCancel(ctx))) / allowanceShare
		a.askedAt = time.Now()
	}
	a.spent = max(0, a.spent-a.size*float64(time.Since(a.refilled))/float64(allowancePeriod))
	a.refilled = time.Now()
	if a.spent+float64(bytes) > a.size {
		return false
	}
	if spends {
		a.spent += float64(bytes)
	}
	return true
}

// smallestCapacity returns the least usableCapacity of the nodes that respond, or zero if none does.
func (a *historyAllowance) smallestCapacity(ctx context.Context) int64 {
	view := a.nodes.View()
	if view == nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, capacityTimeout)
	defer cancel()
	nodes := slices.DeleteFunc(slices.Clone(view.Members()),
		func(m placement.Member) bool { return a.nodes.IsSilent(m.ID) })
	since := time.Now().Add(-recentPeriod)
	capacities := nodeclient.AskAll(ctx, nodes,
		func(ctx context.Context, m placement.Member) (asof.Capacity, error) {
			return a.nodes.Capacity(ctx, m, since)
		})
	if len(capacities) == 0 {
		return 0
	}
	smallest := int64(math.MaxInt64)
	for _, c := range capacities {
		smallest = min(smallest, usableCapacity(c))
	}
	return smallest
}

// usableCapacity returns how much history a node can keep, or zero if that is filling quickly.
func usableCapacity(c asof.Capacity) int64 {
	if c.Disabled { // there is no undo to lose
		return math.MaxInt64
	}
	capacity := min(c.LimitBytes, max(c.DiskBytes, c.ShareBytes))
	if c.RetainedBytes > capacity/recentShare {
		return 0
	}
	return capacity
}
