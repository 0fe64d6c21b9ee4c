package migration

import (
	"context"
	"time"

	"ringkv/gateway/core/ownership"
	"ringkv/hashring/base/poll"
)

// This file keeps journals from outliving their movers. A mover deletes its journal when it ends. If it dies, gateways
// would go on writing entries that nobody reads.

const (
	// AbandonedAfter is how long a mover may send no heartbeat before a gateway cancels its move.
	AbandonedAfter = time.Minute
	// sweepDelay leaves the deletion of a journal to its mover, if that is alive.
	sweepDelay = 10 * time.Second
	// sweepTries bounds the sweeps that fail in a row. The next move sweeps, too.
	sweepTries = 30
)

// tendJournals cancels the adoptions whose mover has died, and deletes what is left of journals, until ctx is done.
func (m *Migration) tendJournals(ctx context.Context) {
	m.noteJournalWrite() // this gateway may have died before a sweep
	for ctx.Err() == nil {
		view := m.follower.Current()
		if view.Table.Move.HasJournal() {
			m.watchMover(ctx, view.Table.Move.ID)
			m.sweep(ctx)
			continue
		}
		select {
		case <-ctx.Done():
		case <-view.Replaced:
		case <-m.wroteJournal: // a slow request has stored an entry after the end of its move
			m.sweep(ctx)
		}
	}
}

// noteJournalWrite makes sure that a sweep follows the entry that was just stored.
func (m *Migration) noteJournalWrite() { poll.Wake(m.wroteJournal) }

// watchMover returns when a move has ended, or ctx is done. It cancels the move if the mover's heartbeat stops.
func (m *Migration) watchMover(ctx context.Context, moveID string) {
	checks := time.NewTicker(AbandonedAfter)
	defer checks.Stop()
	var last time.Time
	for view := m.follower.Current(); view.Table.Move.Is(moveID); view = m.follower.Current() {
		select {
		case <-ctx.Done():
			return
		case <-view.Replaced:
			continue
		case <-checks.C:
		}
		beat, err := m.journal.LastBeat(ctx, moveID)
		if err != nil {
			continue
		}
		// From the drain on, the mover sends no heartbeat, and Move.Hold is the limit.
		if beat.Equal(last) && view.Table.Move.Step == ownership.Copying {
			m.cancelMove(ctx, moveID, "its mover has stopped")
		}
		last = beat
	}
}

// cancelMove ends a move without a change of owner, and logs the reason. It reports whether the move is over.
func (m *Migration) cancelMove(ctx context.Context, moveID, reason string, details ...any) bool {
	isCancelled := false
	_, err := m.follower.Edit(ctx, func(t *ownership.Table) bool {
		isCancelled = t.CancelMove(moveID)
		return isCancelled
	})
	if err == nil && isCancelled {
		m.opt.Log.Warn("cancelled an adoption: run ringkv adopt again", append([]any{"reason", reason}, details...)...)
	}
	return err == nil
}

// sweep deletes the journals of moves that have ended.
func (m *Migration) sweep(ctx context.Context) {
	for range sweepTries {
		poll.Pause(ctx, sweepDelay)
		if ctx.Err() != nil || m.journal.Sweep(ctx, m.follower.Read) == nil {
			return
		}
	}
}
