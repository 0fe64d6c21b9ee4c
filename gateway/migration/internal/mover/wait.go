package mover

import (
	"cmp"
	"context"
	"math"
	"time"
)

// This file stops a move before it blocks requests, if its final pass would fail.

// heldLockTime is about how long the final pass takes to read and write one held lock, unless Consul's rate limit slows it.
const heldLockTime = time.Millisecond

// estimateWait returns about how long requests will wait. It follows a pass over all keys.
func (m *mover) estimateWait() time.Duration {
	perLock := heldLockTime
	if !m.lastPass.isSmall() { // each lock is read by a request of its own
		perLock = max(perLock, m.pacer.Interval())
	}
	return DrainTime + time.Duration(len(m.held))*perLock
}

// finalPassTime returns how long the final pass may take.
func (m *mover) finalPassTime() time.Duration { return m.Hold.Duration - DrainTime }

// checkWait rejects a move whose held locks would make requests wait for longer than -hold.
func (m *mover) checkWait(wait time.Duration) error {
	if wait <= m.Hold.Duration {
		return nil
	}
	remedy := "move one subfolder at a time"
	if enough := time.Duration(math.Ceil(2*wait.Seconds())) * time.Second; wait < maxHold {
		remedy = "use -hold " + min(enough, maxHold).String() + ", or " + remedy
	}
	return refuse("%d held locks would make requests wait for about %.1f s, which is longer than -hold %v: %s",
		len(m.held), wait.Seconds(), m.Hold, remedy)
}

// timeHeldLocks reads many held locks as the final pass will, since the estimate may be too low for this cluster.
func (m *mover) timeHeldLocks(ctx context.Context, res *result) error {
	if err := m.checkWait(m.estimateWait()); err != nil || len(m.held) <= fewChanges {
		return err
	}
	began := time.Now()
	if _, err := m.passOver(ctx, m.withHeldLocks(spanSet{}), res); err != nil {
		return err
	}
	return m.checkWait(DrainTime + time.Since(began))
}

// checkBeforeClosing returns the error that the final pass is known to end with.
func (m *mover) checkBeforeClosing(ctx context.Context) error {
	if err := cmp.Or(m.checkFinalPassFits(), m.checkWait(m.estimateWait())); err != nil {
		return err
	}
	if err := m.checkHoldersAfterSample(ctx); err != nil {
		return err
	}
	return m.checkLastLocks(ctx)
}

// checkFinalPassFits refuses a move whose final pass would compare all keys, and so block requests in vain.
func (m *mover) checkFinalPassFits() error {
	if m.untracked == nil || m.lastPass.isSmall() || m.lastPass.compared < m.finalPassTime() {
		return nil
	}
	return refuse("%s, and comparing all keys takes %v, which doesn't fit into -hold %v: start again, which keeps the keys "+
		"that are copied", m.untracked.cause, m.lastPass.compared.Round(100*time.Millisecond), m.Hold)
}
