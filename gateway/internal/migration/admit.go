package migration

import (
	"context"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

// This file keeps a program from serving requests while it can't know who owns their keys.

// Until a program has read the table for the first time, requests wait for that. Then they go by Consul's copy of it,
// if there is one. The table's replicas must not decide the availability of every cluster.
const (
	maxFirstRead  = time.Second            // how long the first requests wait
	firstInterval = 100 * time.Millisecond // how soon Run tries again
)

var errNoTable = notReady("can't tell whether this key is in Consul or in ringkv, since %s isn't known here "+
	"yet: try again, or see ringkv status", record.FoldersKey)

// idle reports whether this program has no -from-consul, and the table has neither a move nor keys for it to refuse.
// Then requests don't read the table: Run keeps it up to date.
func (m *Migration) idle() bool {
	l := m.last.Load()
	return len(m.Folders) == 0 && (l == nil || len(l.refused) == 0 && l.move == nil)
}

// admit is the first call for each request.
func (m *Migration) admit(ctx context.Context) error { return m.admitFor(ctx, consistent) }

// Await implements httpapi.Owners.
func (m *Migration) Await(ctx context.Context) error { return m.admit(ctx) }

// admitFor is admit for a request that may be a stale read. That must not need other nodes, or Consul.
func (m *Migration) admitFor(ctx context.Context, opt coordinator.ReadOptions) error {
	err := m.awaitStart(ctx)
	if err != nil || opt.Stale || !m.needsLease() {
		return err
	}
	if err := m.awaitLease(ctx); err != nil && m.needsLease() {
		return err
	}
	return m.awaitStart(ctx) // the renewal may have found a copy
}

// needsLease reports whether a read without a lease could show an old copy. A release makes sure that the gateways
// in Consul's catalog have the flag, and so guard their reads. Nodes only watch the table.
func (m *Migration) needsLease() bool {
	t := m.seen.Load()
	return t == nil && !m.knowsCopy.Load() || t != nil && m.IsNode && len(t.Folders) > 0
}

// awaitStart waits for the first read of the table. The program may learn meanwhile that it must not serve its
// cluster, so the router's check of that is repeated.
func (m *Migration) awaitStart(ctx context.Context) error {
	if m.last.Load() != nil {
		return nil
	}
	if m.awaitFirstRead(ctx); m.Router.Cluster != nil {
		if err := m.Router.Cluster.Admit(ctx); err != nil {
			return err
		}
	}
	for began := time.Now(); m.fromCopy.Load() != nil && m.seen.Load() == nil; poll.Pause(ctx, firstInterval) {
		if time.Since(began) >= 2*leaseWait || ctx.Err() != nil { // enough for afterLoss
			return errNoTable
		}
	}
	return nil
}

func (m *Migration) awaitFirstRead(ctx context.Context) {
	m.firstRequest.CompareAndSwap(nil, new(time.Now()))
	left := maxFirstRead - time.Since(*m.firstRequest.Load())
	if len(m.Folders) > 0 { // it retries more slowly, since each try may list those folders
		if left > 0 {
			ctx, cancel := context.WithTimeout(ctx, left)
			defer cancel()
			_, _ = m.readShared(ctx) // after an error, only those folders fail
		}
		return
	}
	if !m.neverHadTable() { // the table's replicas may just have come back
		left = max(left, 2*firstInterval)
	}
	if left > 0 {
		poll.Await(ctx, left, m.known)
	}
}

// neverHadTable reports whether all that this program knows of the table is that Consul has no copy, though the
// nodes would have made one.
func (m *Migration) neverHadTable() bool {
	return m.knowsCopy.Load() && m.fromCopy.Load() == nil && m.seen.Load() == nil && m.NodesKeepCopy()
}

// checkStillOwned returns an error if some keys of s have become Consul's since a request was admitted.
func (m *Migration) checkStillOwned(ctx context.Context, s span) error {
	if err := m.admit(ctx); err != nil || !m.covers(s) {
		return err
	}
	return m.guard(ctx, []span{s}, reading, func(a *attempt) error { return a.refusal() })
}
