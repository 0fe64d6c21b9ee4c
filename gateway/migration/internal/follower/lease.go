package follower

import (
	"context"
	"sync/atomic"
	"time"

	consul "github.com/hashicorp/consul/api"
	"golang.org/x/sync/singleflight"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

// This file bounds the age of the view by which a process acknowledges a write. The watch of the ownership table can be
// late by any time, and reading the table after each write would cost every cluster a round trip. So each read of the
// table grants a lease, and a process that gives keys to Consul waits until all earlier leases have expired:
//
//	a writer:                  read the table, or its copy ─── acknowledge writes ───┤ LeaseTime
//	who gives keys to Consul:  change the table ── its copy has the change ─── LeaseWait ───┤ look for keys in ringkv

const (
	// LeaseTime is how long a read of the ownership table lets a process acknowledge writes.
	LeaseTime = time.Second
	// LeaseWait outlasts a lease, even if the clocks of two machines differ in rate by up to a tenth.
	LeaseWait = LeaseTime + LeaseTime/10
	// RenewTimeout is how long a renewal waits for the ownership table's replicas before it asks Consul for the table copy.
	RenewTimeout = 200 * time.Millisecond
)

// A lease records when the view was last known to match the ownership table. It is valid for LeaseTime from then.
type lease struct {
	began    atomic.Pointer[time.Time] // the view has all changes of the ownership table up to this time; nil at first
	renewals singleflight.Group
	wanted   chan struct{} // wakes renewAhead
	took     atomic.Int64  // nanoseconds of the last renewal
	// tableCopyFailedAt is when the lease last couldn't be renewed from the table copy. It needs no mutex, because only one
	// renewal runs at a time.
	tableCopyFailedAt time.Time
}

// validAt reports whether the lease began less than LeaseTime before t. It checks the wall clock as well as the
// monotonic clock, because the monotonic clock stops while a machine is suspended.
func (l *lease) validAt(t time.Time) bool {
	began := l.began.Load()
	return began != nil && (!began.Before(t) || (t.Sub(*began) < LeaseTime && t.Round(0).Sub(began.Round(0)) < LeaseTime))
}

// extend records that the view has all changes of the ownership table from before began.
func (l *lease) extend(began time.Time) {
	for old := l.began.Load(); old == nil || began.After(*old); old = l.began.Load() {
		if l.began.CompareAndSwap(old, &began) {
			return
		}
	}
}

// AwaitLease returns nil once the current view has all changes of the ownership table that were made more than
// LeaseTime before the call. While the lease is valid, it neither waits nor allocates.
//
// Call it after a write was stored in ringkv, and acknowledge the write only if Current then shows that ringkv owns
// the key. The view may lack a more recent change that gives the key to Consul. But the process that makes such a
// change waits for LeaseWait before it looks at ringkv's keys, and so finds the write. A mover waits for LeaseWait
// only once, so a valid lease doesn't prove that the view has the move's latest step. Therefore, if the view shows
// that the key is moving, the caller must also call Read.
func (f *Follower) AwaitLease(ctx context.Context) error {
	called := time.Now()
	if f.lease.validAt(called) {
		return nil
	}
	var err error
	coordinator.RetryThroughStall(ctx, func() (stalled bool) {
		f.shareRenewal(context.WithoutCancel(ctx))
		if !f.lease.validAt(called) {
			_, err = f.tableReads.do(ctx, f.refresh)
		}
		return !f.lease.validAt(called)
	})
	if f.lease.validAt(called) {
		return nil
	}
	return err
}

// shareRenewal renews the lease, or waits for the renewal that is under way. That has its own timeouts.
func (f *Follower) shareRenewal(ctx context.Context) {
	_, _, _ = f.lease.renewals.Do("", func() (any, error) {
		began := time.Now()
		f.renewLease(coordinator.WithStallTimeout(ctx, 0))
		f.lease.took.Store(int64(time.Since(began)))
		return nil, nil
	})
}

// ExpectWrite has the lease renewed beside a write that begins now, if it would expire before the write's AwaitLease.
func (f *Follower) ExpectWrite() {
	if f.leaseEndsSoon() {
		poll.Wake(f.lease.wanted)
	}
}

func (f *Follower) leaseEndsSoon() bool {
	const trips = 4 // of the longest write; a renewal takes one
	return !f.lease.validAt(time.Now().Add(min(trips*time.Duration(f.lease.took.Load()), LeaseTime/2)))
}

// renewAhead serves ExpectWrite until ctx is done.
func (f *Follower) renewAhead(ctx context.Context) {
	for {
		select {
		case <-f.lease.wanted:
		case <-ctx.Done():
			return
		}
		if f.leaseEndsSoon() && f.Current().Known {
			f.shareRenewal(ctx)
		}
	}
}

// ReadFor returns a view that has the current owner of the keys in spans, and shows whether a move blocks requests
// for them. It reads the ownership table as Read does. But a gateway skips the read
// when a read within the last LeaseTime showed that ringkv owns the keys and that they aren't moving. That is safe,
// because a release waits for all earlier leases to expire before it blocks requests for the folder. So a gateway
// reads the table only once a second for requests to adopted folders, and the table's replicas don't limit the rate
// of those requests.
func (f *Follower) ReadFor(ctx context.Context, spans ...ownership.Span) (*ownership.View, error) {
	// The view is loaded after the check of the lease, so it is at least as recent as the lease.
	if !f.IsNode && f.readLease.validAt(time.Now()) {
		view := f.Current()
		if at := view.Locate(spans...); !view.IsProvisional() && !at.InConsul && !at.Moving {
			return view, nil
		}
	}
	return f.Read(ctx)
}

// renewLease extends the lease if the ownership table still matches the current view. If the table's replicas don't
// answer, it compares the view with the table copy in Consul instead, so that an outage of those replicas doesn't stop
// the writes of all keys. That is safe, because no process gives keys to Consul before the table copy shows that change.
func (f *Follower) renewLease(ctx context.Context) {
	// If the cluster seems never to have had an ownership table, ask only Consul. Run is still trying to read the table
	// from the nodes, so the request needn't wait for them too.
	if !f.neverHadTable() && f.renewByTable(ctx) {
		return
	}
	if time.Since(f.lease.tableCopyFailedAt) < ConsulInterval {
		return
	}
	began := time.Now()
	if f.matchesTableCopy(ctx) {
		f.lease.extend(began)
	} else {
		f.lease.tableCopyFailedAt = time.Now()
	}
}

// renewByTable reads the ownership table from the nodes, and extends the lease if it matches the current view. It
// reports whether the nodes have answered.
func (f *Follower) renewByTable(ctx context.Context) (answered bool) {
	ctx, cancel := context.WithTimeout(ctx, RenewTimeout)
	defer cancel()
	began := time.Now()
	rec, err := f.Store.Get(ctx, record.FoldersKey, consistent)
	if err != nil {
		return false
	}
	if view := f.Current(); view.Known && view.RecordVersion == versionOf(rec) {
		f.lease.extend(began)
	}
	return true
}

// matchesTableCopy reports whether the table copy in Consul has the same ownership table as the current view. If it has
// another table, matchesTableCopy saves that in f.tableCopy.unapplied, to be used while the nodes don't answer.
func (f *Follower) matchesTableCopy(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, ConsulInterval)
	defer cancel()
	tableCopy, err := f.ReadTableCopy(ctx, consul.QueryOptions{})
	// A denied read renews no lease, but counts as an answer, so that reads of keys stop waiting for the table copy.
	// Under an ACL policy that denies reading the table copy, no table copy is written either.
	if err == nil || consulapi.IsDenied(err) {
		defer f.tableCopy.hasAnswered.Store(true)
	}
	if err != nil {
		return false
	}
	current := f.Current().Table.Version
	if tableCopy.Version != current && !tableCopy.Version.IsZero() {
		f.tableCopy.unapplied.Store(tableCopy.Table)
	}
	return tableCopy.Version == current
}

// OutlastLeases returns nil once every process that has a valid lease knows t, or a later ownership table. It waits
// until the table copy has t, and then until LeaseWait has passed since this process first saw that.
func (f *Follower) OutlastLeases(ctx context.Context, t *ownership.Table) error {
	var since time.Time
	if last := f.tableCopy.confirmed.Load(); last != nil && last.version == t.Version {
		since = last.since
	} else if err := f.AwaitTableCopy(ctx, t); err != nil {
		return err
	} else {
		since = time.Now()
	}
	poll.Pause(ctx, time.Until(since.Add(LeaseWait)))
	if ctx.Err() != nil {
		return httpapi.NotReadyf("the request ended while other programs were learning of a change of the table of folders")
	}
	return nil
}
