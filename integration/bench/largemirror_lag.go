//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"ringkv/integration/harness/load"
)

// This file finds out when the client's writes reach a mirror's target.

const (
	// shortestLagPause is the resolution of a short lag.
	shortestLagPause = 10 * time.Millisecond
	// writesPerLagSample keeps the reads of the target from becoming a load of their own.
	writesPerLagSample = 10
)

// awaitArrival waits until a read of the target returns the value of a write.
func (m *mirrorRun) awaitArrival(ctx context.Context, w load.VaultWrite) error {
	c := m.target.vaultGateway.client(ctx)
	defer c.close()
	return m.runningPrograms().await(ctx, "a write reaches the target", shortestLagPause, func() error {
		a, err := c.do("GET", "/v1/kv/"+vaultFolder+w.Key+"?raw", "")
		if err == nil && !bytes.Equal(a.head, w.Value) {
			return errors.New("the target has another value")
		}
		return err
	})
}

// lagSampler returns a vaultClient's afterWrite that records the time from the acknowledgement of some writes until their
// arrival. It leaves out deletions, since a key may also be missing because it has yet to arrive.
func (m *mirrorRun) lagSampler(ctx context.Context, lags *tally) func(load.VaultWrite) {
	var writes atomic.Int64
	return func(w load.VaultWrite) {
		if w.Value == nil || writes.Add(1)%writesPerLagSample != 0 {
			return
		}
		acknowledged := time.Now()
		if err := m.awaitArrival(ctx, w); err != nil {
			lags.failed(ctx, err)
			return
		}
		lags.answered(time.Since(acknowledged))
	}
}

// awaitNewWrite stores a value in the source, and waits until the target has it.
func (m *mirrorRun) awaitNewWrite(ctx context.Context) error {
	var isStored bool
	var arrivalErr error
	probe := m.client
	probe.afterWrite = func(w load.VaultWrite) {
		if w.Value != nil {
			isStored, arrivalErr = true, m.awaitArrival(ctx, w)
		}
	}
	err := m.runningPrograms().await(ctx, "the source stores a value", shortestLagPause, func() error {
		if err := probe.write(ctx, new(vaultRequests)); err != nil || isStored {
			return err
		}
		return errors.New("the write was a deletion")
	})
	return errors.Join(err, arrivalErr)
}

// awaitCaughtUp waits until the target has all writes from before the call. It returns when the first later write was
// seen there. Only then it reads the checkpoint, since a reader of that key can abort the mirror's transactions.
func (m *mirrorRun) awaitCaughtUp(ctx context.Context) (arrived time.Time, err error) {
	began := time.Now()
	if err := m.awaitNewWrite(ctx); err != nil {
		return arrived, err
	}
	arrived = time.Now()
	return arrived, m.runningPrograms().await(ctx, "the mirror has caught up", 50*time.Millisecond, func() error {
		c, err := m.target.checkpoint(ctx)
		if err == nil && c.Time.Before(began) {
			return fmt.Errorf("its checkpoint is %v too old", began.Sub(c.Time))
		}
		return err
	})
}
