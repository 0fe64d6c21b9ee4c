package mover

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"strings"
	"time"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration/internal/follower"
	"ringkv/hashring/base/poll"
)

// This file has the steps of a move, from its claim to the switch of the owner.

// switchOrCancel takes the steps of the move, and cancels the move if one fails.
func (m *mover) switchOrCancel(ctx context.Context) (result, error) {
	res, triedSwitch, err := m.steps(ctx)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cancelTimeout)
	defer cancel()
	if err == nil {
		m.Log.Info("moved a folder", "folder", m.Folder, "to", m.To, "keys", res.Keys, "held", res.Held)
		// The move's writes have all ended, so clear the mover note's list of keys with writes in flight. Each request
		// for a released folder reads that note from Consul, so it should be small.
		m.note.InFlight = nil
		m.noteEnd(ctx, m.latest)
		return res, nil
	}
	// Cancel the move. If the write that switches the owner had an unknown outcome, this also settles it: that write
	// has either taken effect by now, or never will.
	t, cancelErr := m.Edit(ctx, func(t *ownership.Table) bool { return t.CancelMove(m.ID) })
	if cancelErr == nil {
		m.noteEnd(ctx, t)
	}
	p := httpapi.ProblemOf(err)
	if triedSwitch && cancelErr != nil {
		return res, &httpapi.Problem{Outcome: httpapi.OutcomeUnknown, Unknown: true,
			Detail: "the switch may have happened: see ringkv folders. " + p.Detail}
	} else if triedSwitch {
		after := *m
		after.view = ownership.NewView(t, m.Flags)
		if after.isDone() {
			return res, nil
		}
	}
	if p.Outcome.Status >= http.StatusInternalServerError {
		return res, httpapi.WithoutEffect("the folder stays where it was, so start again: ", err)
	}
	return res, err
}

// steps records the move in the ownership table, copies the keys, and switches the owner. triedSwitch says whether it
// has attempted the write that switches the owner.
func (m *mover) steps(ctx context.Context) (res result, triedSwitch bool, err error) {
	if err := m.claim(ctx); err != nil {
		return res, false, err
	}
	defer func() {
		if m.tracker != nil {
			m.tracker.stop()
		}
	}()
	if m.HasJournal() {
		// If too many heartbeats fail, a gateway cancels the move.
		defer repeat(ctx, heartbeatInterval, func(ctx context.Context) { _ = m.Journal.Beat(ctx, m.ID) })()
	}
	if !m.noCopy {
		if err := m.copyWhileOpen(ctx, &res); err != nil {
			return res, false, m.explainCancellation(err)
		}
	}
	m.outlastLeases(ctx)
	if err := m.checkCluster(ctx); err != nil { // check again: a gateway with other flags may have started meanwhile
		return res, false, err
	}
	began := time.Now()
	err = m.closeAndCopy(ctx, &res)
	if err == nil && m.isRelease() {
		m.note.Copied = true
		err = m.writeNote(ctx, nil)
	}
	if err == nil {
		triedSwitch, err = true, m.switchOwner(ctx)
	}
	held := time.Since(began)
	res.Held = held.Seconds()
	if held >= m.Hold.Duration && !m.lacksTableCopy && (errors.Is(err, errTakenOver) || (err != nil && !triedSwitch)) {
		err = refuse("checking the keys for the last time took longer than -hold %v, so requests go on "+
			"as before: start again with a longer -hold, or move one subfolder at a time", m.Hold)
	}
	return res, triedSwitch, err
}

// explainCancellation returns err, unless that blames another mover although a gateway may have cancelled the move.
func (m *mover) explainCancellation(err error) error {
	if errors.Is(err, errTakenOver) && m.HasJournal() && m.Current().Table.Move == nil {
		return refuse("another ringkv adopt or release has taken over, or a gateway has cancelled the move and logged why: " +
			"start again, which keeps the keys that are copied")
	}
	return err
}

// claim records the move in the ownership table, in place of any other move, and makes sure that no write of an earlier
// mover takes effect later.
func (m *mover) claim(ctx context.Context) error {
	t, err := m.Edit(ctx, func(t *ownership.Table) bool {
		t.Move = &m.Move
		return true
	})
	if err != nil {
		return err
	}
	m.view, m.note.Folders = ownership.NewView(t, m.Flags), t.EntriesDuring(m.Move)
	if err := m.takeFence(ctx); err != nil {
		return err
	}
	if err := m.readMarks(ctx); err != nil {
		return err
	}
	if err := m.AwaitTableCopy(ctx, t); err != nil {
		return err
	}
	m.claimed = time.Now()
	return nil
}

// outlastLeases delays a move back to Consul until all leases from before the move was recorded in the ownership
// table have expired. A lease lets a process rely on its last read of that table for follower.LeaseTime. After the
// delay, every process that serves the folder from ringkv knows of the move. Requests are served meanwhile.
func (m *mover) outlastLeases(ctx context.Context) {
	if m.isRelease() {
		poll.Pause(ctx, time.Until(m.claimed.Add(follower.LeaseWait)))
	}
}

// closeAndCopy blocks the requests for the folder, and copies what they have changed since the last pass.
func (m *mover) closeAndCopy(ctx context.Context, res *result) error {
	ctx, cancel := context.WithTimeout(ctx, m.Hold.Duration)
	defer cancel()
	m.progress.begin(phaseCutover, 0)
	if m.noCopy {
		last, err := m.closeWithoutCopy(ctx)
		res.add(last)
		return err
	} else if err := m.closeFolder(ctx); err != nil {
		return err
	}
	if m.tracker != nil {
		m.tracker.stop() // the final pass polls by itself
	}
	if m.isRelease() || m.tracker != nil {
		// Write the mover key in Consul again, which gives it a new index. That fails if Consul has been restored to a
		// snapshot from before the mover's last write of the key, and so may lack keys that were copied. All further writes
		// to Consul, including the note that the copy is complete, are conditional on the new index.
		if err := m.writeNote(ctx, nil); err != nil {
			return err
		}
		m.consulIndex = m.fence
	}
	return m.copyWhileClosed(ctx, res)
}

// closeFolder blocks new writes to the folder, gives running writes time to end, and then blocks all responses.
func (m *mover) closeFolder(ctx context.Context) error {
	if err := m.advance(ctx, func(t *ownership.Table) { t.Move.Step = ownership.Draining }); err != nil {
		return err
	}
	drained := time.Now().Add(DrainTime)
	// Wait until the table copy shows that writes are blocked, because gateways of other datacenters read only the table
	// copy.
	if err := m.AwaitTableCopy(ctx, m.latest); err != nil {
		m.lacksTableCopy = true
		return err
	}
	poll.Pause(ctx, time.Until(drained))
	return m.advance(ctx, func(t *ownership.Table) { t.Move.Step = ownership.Closed })
}

// switchOwner gives the folder to the new store, and ends the move.
func (m *mover) switchOwner(ctx context.Context) error {
	if m.noCopy {
		return m.advance(ctx, func(t *ownership.Table) {
			m.declareOwner(t)
			t.Move = nil
		})
	}
	next := ownership.Entry{In: m.To, Turn: m.nextTurn(), Since: m.Router.Now().UTC(), Locks: m.locks.moved}
	switch {
	case m.isRelease():
		next.Release = m.ID
	case m.tracker != nil:
		next.ConsulIndex = m.copied.first // verify raises it
	default:
		next.ConsulIndex = m.consulIndex
	}
	// Date the switch no earlier than the folder's newest record in ringkv, even if a clock is wrong. Otherwise an
	// adopted folder's history would begin before its keys were copied, and after a release an old copy would look like
	// a stray.
	if m.newest.After(next.Since) {
		next.Since = m.newest
	}
	folders := m.movingFolders()
	return m.advance(ctx, func(t *ownership.Table) {
		t.Move = nil
		for _, folder := range folders {
			t.Folders[folder] = next
		}
		// Keep the ownership table small: drop the entry of each moved folder that equals the entry of its enclosing
		// folder.
		all := maps.Clone(t.Folders)
		for _, folder := range folders {
			_, outer, found := all.Of(strings.TrimSuffix(folder, "/"))
			if found && folder != "" && outer == next {
				delete(t.Folders, folder)
			}
		}
	})
}

// nextTurn returns the turn that the folder has after the switch.
func (m *mover) nextTurn() int { return m.view.Table.Folders.LastTurn() + 1 }

// advance applies change to the ownership table. It returns errTakenOver if the move was cancelled or replaced.
func (m *mover) advance(ctx context.Context, change func(*ownership.Table)) (err error) {
	own := false
	m.latest, err = m.Edit(ctx, func(t *ownership.Table) bool {
		own = t.Move.Is(m.ID)
		if own {
			change(t)
		}
		return own
	})
	if err == nil && !own {
		return errTakenOver
	}
	return err
}

// confirm reads the ownership table, and returns errTakenOver if the move was cancelled or replaced.
func (m *mover) confirm(ctx context.Context) error {
	view, err := m.Read(ctx)
	if err == nil && !view.Table.Move.Is(m.ID) {
		return errTakenOver
	}
	return err
}
