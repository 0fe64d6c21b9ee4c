package coordinator

import (
	"context"
	"slices"
	"time"

	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/reqtrace"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/distance"
)

// This file applies an operation's distances: see package distance.

// quorumTrip returns the time that the network adds to one round of the key.
func (o *register) quorumTrip() time.Duration { return o.distances.ToQuorum(o.quorumSize, o.replicas) }

// listTrip returns the time that the network adds to one round of a list. One slot stands for all, as it does in zones.
func (o *call) listTrip() time.Duration {
	if !o.distances.Differ() {
		return o.distances.Farthest()
	}
	replicas := o.c.view().Replicas(0)
	return o.distances.ToQuorum(o.c.quorum(len(replicas)), replicas)
}

// awaitsNearValue reports whether a large value is arriving from a node that is nearer than the one that a hedge would
// ask for it, and there is time to wait.
func (r *round) awaitsNearValue() bool {
	return r.valueFrom != "" && len(r.unasked) > 0 && r.o.distances.Compare(r.valueFrom, r.unasked[0].ID) < 0 &&
		time.Since(r.began) < r.o.c.timing.maxHedgeGrace && r.o.c.peers.AwaitsLarge(r.valueFrom)
}

// nearestFirst sorts the nodes of a list by distance, with those last that are unlikely to answer.
func (l *listing) nearestFirst(nodes []placement.RingNode) []placement.RingNode {
	distance.NearestFirst(l.distances, nodes, func(n placement.RingNode) string { return n.ID })
	return l.silentLast(nodes)
}

// silentLast moves the nodes that are known to be slow behind the others, in place.
func (l *listing) silentLast(nodes []placement.RingNode) []placement.RingNode {
	var silent []placement.RingNode
	responsive := nodes[:0]
	for _, n := range nodes {
		if l.c.peers.Silent(n.ID) {
			silent = append(silent, n)
		} else {
			responsive = append(responsive, n)
		}
	}
	return append(responsive, silent...)
}

// nearCopy returns how many of the sorted nodes are one zone that holds each slot once, and is nearer than the rest. It
// returns 0 if there is no such zone.
func (l *listing) nearCopy(nodes []placement.RingNode) int {
	slots := 0
	for i, n := range nodes {
		if slots == hashring.Slots && l.distances.Compare(nodes[i-1].ID, n.ID) < 0 {
			return i
		} else if slots += n.Slots; n.Zone != nodes[0].Zone {
			break
		}
	}
	return 0
}

// withoutFarthest returns how many of some identities, the nearest first, are left without the farthest ones. That is all
// of them if the quorums since a generation can't spare those.
func (o *call) withoutFarthest(s *listmerge.Round, since uint64, identities []string) int {
	near := slices.IndexFunc(identities, func(identity string) bool {
		return o.distances.To(placement.NodeID(identity)) == o.distances.Farthest()
	})
	if near > 0 && s.Covers(since, among(identities[:near])) {
		return near
	}
	return len(identities)
}

const (
	// farTrip is the round trip from which on the batches of a large transaction take longer than the nodes' work.
	farTrip = 5 * time.Millisecond
	// A wide transaction has up to maxWideKeys in flight, if their values are expected to fit into maxBytesInFlight. The
	// keys beyond maxKeysInFlight take no permits, so that small transactions don't wait for them.
	maxWideTransactions = 2
	maxWideKeys         = 512
	maxBytesInFlight    = 4 << 20
)

// widen makes a large transaction between zones wide. If too many are, one that readers would abort if it were narrow
// waits for its turn, up to the timeout. widen fails only if the client gives up meanwhile.
func (r *transactionRun) widen() error {
	if len(r.Keys) <= maxKeysInFlight || !r.isFar() {
		return nil
	}
	if r.isWide = r.c.wide.TryAcquire(1); r.isWide || len(r.Keys) <= 2*maxKeysInFlight {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.ctx, r.c.timing.timeout)
	defer cancel()
	defer reqtrace.Waited(ctx, reqtrace.Admission("large transactions"), time.Now())
	if r.isWide = r.c.wide.Acquire(ctx, 1) == nil; r.ctx.Err() != nil {
		return &Error{Err: limits.ErrOverloaded, NoEffect: true, Detail: "too many large transactions are under way here: try again"}
	}
	return nil
}

func (r *transactionRun) narrow() {
	if r.isWide {
		r.isWide = false
		r.c.wide.Release(1)
	}
}

// keysInFlight returns how many of a transaction's keys may have a request in flight. It takes each value for as large
// as the largest so far. If later ones are far larger, the nodes refuse them as an overload, and the next try is narrow.
func (r *transactionRun) keysInFlight() int {
	if !r.isWide {
		return maxKeysInFlight
	}
	largest := max(r.largestNew, 1)
	for _, m := range r.members {
		largest = max(largest, len(m.old.Value))
	}
	return max(min(maxWideKeys, maxBytesInFlight/largest), maxKeysInFlight)
}

func (r *transactionRun) isFar() bool { return r.members[0].quorumTrip() >= farTrip }
