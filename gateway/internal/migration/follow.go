package migration

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/patience"
	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

// This file reads and changes the ownership table.

// retryInterval is how soon the table is read again after an error, or while requests are held. The
// latter matters only if the watch of the table is late.
const retryInterval = 500 * time.Millisecond

// Run follows the table until ctx is done, so that waiting requests learn of each step of a move.
func (m *Migration) Run(ctx context.Context) error {
	var asking sync.WaitGroup
	defer asking.Wait()
	asking.Go(func() { m.awaitTable(ctx) })
	asking.Go(func() { m.keepCopy(ctx) })
	for _, pin := range m.ConsulKeys {
		asking.Go(func() { m.keepClear(ctx, pin) })
	}
	logged := ""
	for ctx.Err() == nil {
		l, err := m.read(ctx)
		if err == nil && l.heldSince.IsZero() {
			err = cmp.Or(m.addPins(ctx, l.table), m.enforce(ctx, l))
		}
		_, hides := errors.AsType[*hiddenKey](err)
		if m.hides.Store(hides); hides {
			_ = m.addPins(ctx, m.seen.Load()) // it is tried again with the flag
		}
		if err == nil {
			logged = ""
			_, err = m.Watcher.Key(ctx, record.FoldersKey,
				func(rec record.Record) bool { return versionOf(rec) != l.version })
		} else if httpapi.ProblemOf(err).Outcome == httpapi.NotReady && len(m.Folders) > 0 && err.Error() != logged {
			logged = err.Error()
			m.Log.Warn("requests for the folders of -from-consul fail", "error", err)
		}
		if err != nil && m.last.Load() == nil && len(m.Folders) == 0 {
			poll.Pause(ctx, firstInterval)
		} else if err != nil {
			poll.Pause(ctx, retryInterval)
		}
	}
	return nil
}

// Problem returns why requests for some folders fail until an operator acts, "" if none do.
func (m *Migration) Problem() string {
	if l := m.last.Load(); m.hides.Load() {
		return "this gateway's -from-consul would hide keys that ringkv has, so requests for those folders fail"
	} else if l != nil && l.lost {
		return "it is unknown whether some folders are in Consul or in ringkv, so their requests fail"
	} else if l != nil && len(l.refused) > 0 {
		return "some folders are Consul's, and this gateway's -from-consul lacks them, so their requests fail here"
	}
	return ""
}

// awaitTable looks for Consul's copy until the table is known. Then it drops the pins that this gateway may
// have been the last to have before its restart.
func (m *Migration) awaitTable(ctx context.Context) {
	backoff := poll.Backoff{First: dissentInterval, Last: time.Minute, Random: rand.Float64}
	for pause := 2 * firstInterval; ; pause = backoff.Next() {
		select {
		case <-ctx.Done():
			return
		case <-m.known:
			m.dropPins(ctx)
			return
		case <-time.After(pause):
		}
		m.agreesWithCopy(ctx)
	}
}

// versionOf returns the version of the table in rec, zero if there is none.
func versionOf(rec record.Record) (v record.Version) {
	if rec.Exists() {
		v = rec.Known()
	}
	return v
}

// read returns the layout as of a read that began after the call. It outlasts a stall if ctx has patience.
func (m *Migration) read(ctx context.Context) (l *layout, err error) {
	stalled := false // then a read that times out just as the nodes wake is no sign of overload
	patience.Retry(ctx, func() bool {
		if l, err = m.readShared(ctx); err == nil {
			return false
		}
		outcome := httpapi.ProblemOf(err).Outcome
		stalled = outcome == httpapi.QuorumUnavailable || stalled && outcome == httpapi.Overloaded
		return stalled
	})
	return l, err
}

// readShared is one try of read, which concurrent callers share.
func (m *Migration) readShared(ctx context.Context) (*layout, error) {
	if err := m.tableReads.do(ctx, m.refresh); err != nil {
		return nil, err
	}
	return m.last.Load(), nil
}

// refresh reads and publishes the table. It cancels a move that has held requests for too long.
func (m *Migration) refresh(ctx context.Context) error {
	began := time.Now()
	rec, err := m.Store.Get(ctx, record.FoldersKey, consistent)
	if err != nil {
		m.goByCopy()
		return tableError(err)
	}
	// Without a layout, requests go by m.seen. A table that was lost takes no keys away, unless afterLoss is at work.
	if err = m.publish(ctx, rec); err == nil {
		m.fromCopy.Store(nil)
	}
	if err == nil || (m.last.Load() == nil || !rec.Exists()) && m.fromCopy.Load() == nil {
		m.extendLease(began)
	}
	if err != nil {
		return err
	}
	if l := m.last.Load(); l.overdue(time.Now()) {
		// If this fails, only the requests that the move holds need to fail: see await.
		if rec, err = m.update(ctx, cancelMove(l.move.ID)); err == nil {
			return m.publish(ctx, rec)
		}
	}
	return nil
}

// goByCopy publishes what agreesWithCopy has found, if that is later than the known table. Only refresh may call it:
// a read from before must not replace the result.
func (m *Migration) goByCopy() {
	t, known := m.fromCopy.Load(), m.seen.Load()
	if t == nil || known != nil && !t.version.After(known.version) {
		return
	}
	// A gateway with -from-consul gets its first layout only once it has checked that flag.
	if m.seen.Store(t); len(m.Folders) == 0 || m.last.Load() != nil && len(t.lacks(m.Folders)) == 0 {
		l := newLayout(t, m.Folders)
		l.fromCopy = true
		m.install(l, t.version)
	}
}

// tableError explains an error of the Store. It says nothing about the client's own write.
func tableError(err error) error {
	return withoutEffect("can't tell whether this key is in Consul or in ringkv: ", err)
}

// withoutEffect returns the error of a write that the client didn't ask for, and that it can't notice.
func withoutEffect(preface string, err error) error {
	p := *httpapi.ProblemOf(err)
	if p.Detail, p.Unknown = preface+p.Detail, false; p.Outcome == httpapi.OutcomeUnknown {
		p.Outcome = httpapi.NotReady
	}
	return &p
}

// overdue reports whether the move has held requests for longer than it may.
func (l *layout) overdue(now time.Time) bool {
	return !l.heldSince.IsZero() && now.Sub(l.heldSince) >= l.move.Hold.Duration
}

// publish makes the table in rec the current layout.
func (m *Migration) publish(ctx context.Context, rec record.Record) error {
	old := m.last.Load()
	isKnown := func() bool { return old != nil && !old.fromCopy && old.version == versionOf(rec) }
	if isKnown() && !old.lost {
		return nil
	}
	l, rec, err := m.layoutOf(ctx, rec)
	if err != nil || isKnown() {
		return err
	}
	m.install(l, versionOf(rec))
	return nil
}

// install makes l the current layout, and wakes those who wait for one. version is that of its record.
func (m *Migration) install(l *layout, version record.Version) {
	old := m.last.Load()
	if l.version = version; l.move != nil && l.move.Step != copying {
		l.heldSince = time.Now()
		if old != nil && !old.heldSince.IsZero() && old.move.ID == l.move.ID {
			l.heldSince = old.heldSince
		}
	}
	if len(without(m.ConsulKeys, l.table.Pins)) == 0 {
		if l.pinnedSince = time.Now(); old != nil && !old.pinnedSince.IsZero() {
			l.pinnedSince = old.pinnedSince
		}
	}
	m.last.Store(l)
	if old == nil {
		close(m.known)
	} else {
		close(old.replaced)
		if old.lastTurn != l.lastTurn {
			m.wake(l)
		}
	}
}

// layoutOf returns the layout of the table in rec, and the table's record. It first changes the table if that was lost
// or lacks folders of -from-consul, or if a restore has brought owners back.
func (m *Migration) layoutOf(ctx context.Context, rec record.Record) (*layout, record.Record, error) {
	t, err := decodeTable(rec)
	if err != nil && len(m.Folders) == 0 { // a client of an early release may have stored that key
		t, err = new(table), nil
	}
	if err == nil && t.Format != 0 && len(t.Folders) == 0 {
		if rec, err = m.afterLoss(ctx, rec); err == nil {
			t, err = decodeTable(rec)
		}
	}
	if err == nil {
		m.seen.Store(t)
		m.fromCopy.Store(nil)
	}
	if err == nil && len(t.lacks(m.Folders)) > 0 {
		if rec, err = m.addFolders(ctx, t); err == nil {
			t, err = decodeTable(rec)
		}
	}
	if err == nil && newLayout(t, m.Folders).lost {
		if rec, err = m.takeRestored(ctx, rec); err == nil {
			t, err = decodeTable(rec)
		}
	}
	if err != nil {
		return nil, rec, err
	}
	m.seen.Store(t)
	return newLayout(t, m.Folders), rec, nil
}

// update changes the table in one step if edit returns true, and returns its record afterwards. edit
// may be called more than once.
func (m *Migration) update(ctx context.Context, edit func(*table) bool) (record.Record, error) {
	var invalid error
	_, after, err := m.Store.Change(ctx, record.FoldersKey, func(held record.Record) *record.Record {
		var t *table
		if t, invalid = decodeTable(held); invalid != nil || !edit(t) {
			return nil
		}
		var value []byte
		if value, invalid = json.Marshal(t); invalid != nil {
			return nil
		}
		return &record.Record{Key: record.FoldersKey, Type: "application/json", Value: value}
	})
	if err == nil {
		err = invalid
	}
	return after, err
}

// edit is update that returns the table.
func (m *Migration) edit(ctx context.Context, edit func(*table) bool) (*table, error) {
	rec, err := m.update(ctx, edit)
	if err != nil {
		return nil, err
	}
	return decodeTable(rec)
}

// cancelMove returns the edit that ends a move without a switch, if it is still under way.
func cancelMove(id string) func(*table) bool {
	return func(t *table) bool {
		if !t.Move.is(id) {
			return false
		}
		t.Move = nil
		return true
	}
}

func (m *move) is(id string) bool { return m != nil && m.ID == id }
