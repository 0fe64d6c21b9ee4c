package migration

import (
	"context"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/internal/patience"
	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

// This file bounds the age of the table by which a program acknowledges writes that it doesn't guard. The watch of the
// table can be late by any time, and a read after each write would cost all clusters a round trip. So a read is a lease:
//
//	a writer:                  read the table, or its copy ─── acknowledge writes ───┤ leaseTime
//	who gives keys to Consul:  change the table ── Consul has the copy ─── leaseWait ───┤ look for keys in ringkv

const (
	leaseTime = time.Second
	// leaseWait outlasts a lease, also if the clocks of two machines run at different rates.
	leaseWait = leaseTime + leaseTime/10
	// renewTimeout is how long a renewal waits for the table's replicas before it asks Consul.
	renewTimeout = 200 * time.Millisecond
)

// leased reports whether the table is known as of less than leaseTime before t. The wall clock has to agree, since the
// monotonic one stops while a machine is suspended.
func (m *Migration) leased(t time.Time) bool {
	began := m.lease.Load()
	return began != nil && (!began.Before(t) || t.Sub(*began) < leaseTime && t.Round(0).Sub(began.Round(0)) < leaseTime)
}

// extendLease notes that this program knows all changes of the table from before began.
func (m *Migration) extendLease(began time.Time) {
	for old := m.lease.Load(); old == nil || began.After(*old); old = m.lease.Load() {
		if m.lease.CompareAndSwap(old, &began) {
			return
		}
	}
}

// awaitLease returns nil when this program knows of each change of the table whose author may have missed a write
// from before the call.
func (m *Migration) awaitLease(ctx context.Context) error {
	written := time.Now()
	if m.leased(written) {
		return nil
	}
	var err error
	patience.Retry(ctx, func() (stalled bool) {
		// Concurrent writes share a renewal. It has timeouts of its own.
		_, _, _ = m.renewing.Do("", func() (any, error) {
			m.renewLease(patience.With(context.WithoutCancel(ctx), 0))
			return nil, nil
		})
		if !m.leased(written) {
			_, err = m.readShared(ctx)
		}
		return !m.leased(written)
	})
	if m.leased(written) {
		return nil
	}
	return err
}

// BlocksWrites reports whether this program acknowledges no write of any key, because neither the table's replicas nor
// its copy in Consul grant a lease. It tries to get one as a write does, which can take seconds if the table has no quorum.
func (m *Migration) BlocksWrites(ctx context.Context) bool {
	return m.awaitLease(patience.With(ctx, 0)) != nil
}

// renewLease extends the lease if the table is the known one. The table's replicas must not decide the availability of
// all keys. So if they don't answer, Consul's copy will do: nobody takes keys away before it has the change.
func (m *Migration) renewLease(ctx context.Context) {
	if !m.neverHadTable() && m.renewByTable(ctx) { // otherwise Run is still trying to read it
		return
	}
	if time.Since(m.refusedAt) < dissentInterval {
		return
	}
	if began := time.Now(); m.agreesWithCopy(ctx) && (m.IsNode || m.NodesKeepCopy() || m.agreesWithGateways(ctx)) {
		m.extendLease(began)
	} else {
		m.refusedAt = time.Now()
	}
}

// renewByTable extends the lease if the table's replicas have the known table. It reports whether they have answered.
func (m *Migration) renewByTable(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	began := time.Now()
	rec, err := m.Store.Get(ctx, record.FoldersKey, consistent)
	if err != nil {
		return false
	}
	if l, t := m.last.Load(), m.seen.Load(); l != nil && l.version == versionOf(rec) ||
		l == nil && t != nil && t.version == versionOf(rec) { // a gateway that is entering its flag
		m.extendLease(began)
	}
	return true
}

// agreesWithCopy reports whether Consul's copy is the table by which this program goes. Another one is left for refresh.
func (m *Migration) agreesWithCopy(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, dissentInterval)
	defer cancel()
	c, err := m.readCopy(ctx, consul.QueryOptions{})
	if err == nil || isDenied(err) { // under a policy that names only the placement, no copy is written either
		defer m.knowsCopy.Store(true)
	}
	if err != nil {
		return false
	}
	var known record.Version
	if l := m.last.Load(); l != nil {
		known = l.table.version
	} else if t := m.seen.Load(); t != nil {
		known = t.version
	}
	if c.Version != known && !c.Version.IsZero() {
		m.fromCopy.Store(c.Table)
	}
	return c.Version == known
}

// agreesWithGateways reports whether all running gateways have this one's flags. Among nodes of release 0.4, one with
// other flags may have taken keys without a copy.
func (m *Migration) agreesWithGateways(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, dissentInterval)
	defer cancel()
	others, err := m.Dissenters(ctx)
	return err == nil && len(others) == 0
}

// outlastLeases returns when every program that has a lease knows t, or a later table.
func (m *Migration) outlastLeases(ctx context.Context, t *table) error {
	var since time.Time
	if last := m.copied.Load(); last != nil && last.version == t.version {
		since = last.since
	} else if _, err := m.awaitCopy(ctx, t); err != nil {
		return m.copyError(err)
	} else {
		since = time.Now()
	}
	if poll.Pause(ctx, time.Until(since.Add(leaseWait))); ctx.Err() != nil {
		return notReady("the request ended while other programs were learning of a change of -consul-keys")
	}
	return nil
}
