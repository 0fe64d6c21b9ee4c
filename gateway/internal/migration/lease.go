package migration

import (
	"context"
	"time"

	"ringkv/gateway/internal/patience"
	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

// This file bounds the age of the table by which a program acknowledges writes that it doesn't guard. The watch of the
// table can be late by any time, and a read after each write would cost all clusters a round trip. So a read is a lease:
//
//	a writer:                  read the table ─── acknowledge writes ───┤ leaseTime
//	who gives keys to Consul:        change the table ─────── leaseWait ───────┤ look for keys in ringkv

const (
	leaseTime = time.Second
	// leaseWait outlasts a lease, also if the clocks of two machines run at different rates.
	leaseWait = leaseTime + leaseTime/10
	// renewTimeout is how long a renewal waits for the table's replicas before it asks Consul.
	renewTimeout = 200 * time.Millisecond
	// listedTimeout is how long a gateway waits for its registration, which may fail for good.
	listedTimeout = 2 * time.Second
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

// renewLease extends the lease if the table is the known one. The table's replicas must not decide the availability of
// all keys. So if they don't answer, it is enough that no running gateway has flags by which it would take keys away.
func (m *Migration) renewLease(ctx context.Context) {
	reading, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	began := time.Now()
	if rec, err := m.Store.Get(reading, record.FoldersKey, consistent); err == nil {
		if l := m.last.Load(); l != nil && l.version == versionOf(rec) {
			m.extendLease(began)
		}
		return
	}
	if time.Since(m.refusedAt) < dissentInterval {
		return
	}
	asking, cancel := context.WithTimeout(ctx, dissentInterval)
	defer cancel()
	began = time.Now()
	if others, err := m.Dissenters(asking, m.pinsBelow("")); err == nil && len(others) == 0 {
		m.extendLease(began)
	} else {
		m.refusedAt = time.Now()
	}
}

// awaitListed precedes the wait for leases. Until Consul lists this gateway, it would renew them.
func (m *Migration) awaitListed(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, listedTimeout)
	defer cancel()
	for !m.Listed(ctx) && ctx.Err() == nil {
		poll.Pause(ctx, firstInterval)
	}
}
