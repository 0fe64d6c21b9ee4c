package coordinator

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"time"

	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file reads with ReadOptions.LastReplica: see staleness.go. The nodes are asked once, and nobody waits out a
// stall. Slots with a quorum are read as always. The others are taken from stand-ins, and nothing is repaired there.

// getStale reads any one replica. A move that is blocked leaves no replica that answers such a read, but one of the
// earlier ones may still stand in.
func (c *Coordinator) getStale(ctx context.Context, key string, opt getOptions) (record.Record, error) {
	if view := c.view(); view != nil && opt.nodeFilter == nil && !view.QuorumLost(hashring.SlotOf(key)).IsZero() {
		brief, cancel := context.WithTimeout(ctx, c.timing.timeout/8) // a new replica may wait for the silent ones
		defer cancel()
		if rec, err := c.get(brief, key, opt); err == nil {
			return rec, nil
		} else if rec, err := c.getFromLastReplica(ctx, key, new(StalenessBound)); err == nil {
			return rec, nil
		}
	}
	rec, err := c.get(ctx, key, opt)
	if errors.Is(err, ErrQuorumUnavailable) && opt.nodeFilter == nil {
		if rec, err := c.getFromLastReplica(ctx, key, new(StalenessBound)); err == nil {
			return rec, nil
		}
	}
	return rec, err
}

// getFromLastReplica is Get with ReadOptions.LastReplica.
func (c *Coordinator) getFromLastReplica(ctx context.Context, key string, bound *StalenessBound) (
	record.Record, error,
) {
	ctx = WithStallTimeout(ctx, 0)
	o, err := c.admit(ctx, c.reads, key)
	if err != nil {
		return record.Record{}, err
	}
	slot, asked := hashring.SlotOf(key), time.Now()
	l := &listing{call: &o.call, prefix: key, opt: ReadOptions{LastReplica: bound}}
	s := c.layouts.NewRound(c.view(), c.quorum, func(other int) bool { return other == slot })
	open, err := l.askOnce(s, s.Replicas([]int{slot}), func(n placement.Replica) {
		l.fan.send(n.ID, n.Addr, &wire.Request{Op: wire.OpList, Key: key, Limit: 1, Generation: s.View.Generation(),
			List: wire.ListOptions{Proofs: true, OneKey: true}})
	})
	if o.releasePermit(); err != nil {
		return record.Record{}, err
	}
	if len(open) == 0 {
		rec, settled := s.Record(key)
		if settled && rec.Exists() && rec.Pending().IsZero() {
			return rec, nil
		}
		// This read fails if the key is pending on a transaction whose decision has no quorum.
		if rec, err = c.get(ctx, key, getOptions{}); !errors.Is(err, ErrQuorumUnavailable) {
			return rec, err
		}
	}
	if err := l.chooseStandIns(s, []int{slot}, asked); err != nil {
		return record.Record{}, err
	}
	rec, readable := s.Record(key)
	if !readable {
		return record.Record{}, l.noQuorum("no quorum, and the last replica has a damaged copy of a key")
	}
	if id := rec.Pending(); !id.IsZero() { // the transaction may have committed at any time since it began
		bound.Note(time.Now().Add(id.Time().Sub(c.clock.Now())))
		rec = rec.Resolved(nil)
	}
	return rec, nil
}

// runRoundOnLastReplicas is runRound with ReadOptions.LastReplica.
func (l *listing) runRoundOnLastReplicas() (*listmerge.Round, []Entry, error) {
	s, asked := l.newRound(), time.Now()
	held := map[string]int{}
	for _, n := range s.View.Nodes() {
		held[n.ID] = n.Slots
	}
	l.asked, l.allValues = map[string]bool{}, true
	open, err := l.askOnce(s, s.Unasked(l.asked), func(n placement.Replica) {
		l.send(s, n.ID, n.Addr, cmp.Or(held[n.ID], hashring.Slots))
	})
	if err != nil {
		return nil, nil, err
	}
	if len(open) > 0 {
		if err := l.chooseStandIns(s, open, asked); err != nil {
			return nil, nil, err
		}
	} else if _, begun := l.opt.LastReplica.Age(); !begun {
		return nil, nil, ErrHasQuorum
	}
	keys, disputed := s.Keys()
	return s, keys, l.c.readDisputed(l.ctx, keys, disputed, l.opt)
}

// askOnce calls send for each node, adds the answers to s, and returns the slots that lack a quorum. Nodes that fail
// their checks are asked too, since a quorum is better than a stand-in, but they get no more time than a late node.
func (l *listing) askOnce(s *listmerge.Round, nodes []placement.Replica, send func(placement.Replica)) (
	open []int, err error,
) {
	awaited := map[string]bool{}
	l.fan = fanOut{o: l.call, replies: make(chan wire.Reply, len(nodes)),
		add: func(node string, report *wire.SlotReport) {
			delete(awaited, node)
			s.Add(report)
		}}
	for _, n := range nodes {
		if send(n); n.Passing {
			awaited[n.ID] = true
		}
	}
	res := l.fan.gather(func(stalled bool, _ time.Duration) result {
		maps.DeleteFunc(awaited, func(node string, _ bool) bool { return l.errs.index(node) >= 0 || l.hangs(node) })
		if l.fan.pending == 0 || (stalled && len(awaited) == 0) {
			return answered
		}
		return keepWaiting
	})
	if open = s.UncoveredSlots(); res != answered || (len(open) > 0 && l.overloaded) { // overload is no outage
		return nil, l.newListError("too few nodes say which keys they hold")
	}
	return open, nil
}

// chooseStandIns finds a stand-in for each of the slots, and notes how old their records may be.
func (l *listing) chooseStandIns(s *listmerge.Round, slots []int, asked time.Time) error {
	asOf, ok := s.ChooseStandIns(slots, asked)
	if !ok {
		return l.noQuorum("no quorum, and no replica is left that is known to have all keys")
	}
	if first := l.opt.LastReplica.Note(asOf); first {
		l.c.opt.Metrics.lastReplica.Inc()
	}
	return nil
}

// noQuorum returns an error that names the nodes which have failed, or fail their checks.
func (l *listing) noQuorum(detail string) *Error {
	for _, n := range l.c.view().Down() {
		if l.errs.index(n.ID) < 0 {
			l.errs.add(nodeDown, n.ID, "is not passing its check")
		}
	}
	return l.newListError(detail)
}
