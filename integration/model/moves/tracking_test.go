package moves

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"ringkv/integration/harness/oracle"
	"ringkv/integration/harness/tier"
	"ringkv/integration/model/runner"
)

// This file adds the tracking of changes, with which the final pass compares only some keys. Gateways enter their requests
// to Consul into the journal of an adoption. A release reads ringkv's change feed, which may lose its cursor.
//
// It also adds the changes that no single request names: keys expire, and transactions and recursive deletes write both
// keys at once. The value "v5~" has a TTL. Where both keys are written together, reads are lists, which get no entry.

const (
	entryBeforeWrite  rule = "a write is entered into the journal before it is sent"
	entryAfterWrite   rule = "a write that began before the move is entered before its response"
	entryAfterRead    rule = "so is a read that shows a write from after the move began"
	tableAfterEntry   rule = "the gateway reads the table again after such an entry"
	unknownStaysOpen  rule = "the entry of a write with an unknown outcome stays open"
	entryNamesAllKeys rule = "an entry names all keys of a transaction or a recursive delete"
	cancelWithoutIt   rule = "a gateway that can't store an entry cancels the move"
	pollWhenClosed    rule = "the mover asks for the changes once more when the folder is closed"
	keepOpenEntries   rule = "it compares the keys of an open entry in every pass"
	repeatFinalPass   rule = "it repeats the final pass until that copies nothing"
	compareHeldLocks  rule = "the final pass compares the locks that were held"
	cursorBeforePass  rule = "a release takes its cursor before the first pass"
	allIfCursorLost   rule = "it compares all keys if it has lost the cursor"
	refuseTTL         rule = "it refuses a key with a TTL"
)

var allKeys = keySet{true, true}

func (s keySet) with(other keySet) keySet {
	for key, has := range other {
		s[key] = s[key] || has
	}
	return s
}

func only(key int) (s keySet) {
	s[key] = true
	return s
}

// A journalEntry names the keys of a request in the journal of one mover.
type journalEntry struct {
	mover  int
	keys   keySet
	isOpen bool
}

// hasJournal reports whether t has an adoption with a journal.
func (w *world) hasJournal(t table) bool { return w.tracks && t.mover != 0 && t.owner == consul }

// storeEntry adds an entry to the journal, or cancels its move. It returns false if neither is known to have happened.
func (a *actor) storeEntry(e *journalEntry) bool {
	w := a.w
	if w.without == entryNamesAllKeys && e.keys == allKeys {
		e.keys = only(0)
	}
	if a.send(func() bool {
		w.logf("the journal gets %+v", *e)
		w.journal = append(w.journal, e)
		return true
	}) == done || w.without == cancelWithoutIt {
		return true
	}
	return a.changeTable(func(t table) (table, bool) { return t.withoutMove(), t.mover == e.mover }) != unknown
}

// sendJournaled sends a write between the opening and the end of its entry. enteredFor is the mover that has the entry.
func (a *actor) sendJournaled(t table, keys keySet, send func(to store) outcome) (result outcome, enteredFor int) {
	w := a.w
	a.entry, a.routedBy = nil, t.mover
	if !w.hasJournal(t) || w.without == entryBeforeWrite {
		return send(t.owner), 0
	}
	e := &journalEntry{t.mover, keys, true}
	if !a.storeEntry(e) {
		return unknown, 0
	}
	a.entry = e
	result = send(t.owner)
	if result != unknown || w.without == unknownStaysOpen {
		a.send(func() bool { e.isOpen = false; return true })
	}
	return result, t.mover
}

// confirmJournaled is confirm for a request that needs an entry in the journal of any adoption that has begun. index is
// that of the write which a read shows, or 0 for a write.
func (a *actor) confirmJournaled(routedBy table, holds rule, keys keySet, enteredFor, index int) (now table, ok bool) {
	w := a.w
	isLeftOut := (w.without == entryAfterWrite && index == 0) || ((w.without == entryAfterRead || w.together) && index != 0)
	for {
		now, ok = a.confirm(routedBy, holds)
		isOld := index != 0 && index <= w.firstIndex[now.mover]
		if !ok || !w.hasJournal(now) || now.mover == enteredFor || isOld || isLeftOut {
			return now, ok
		}
		enteredFor = now.mover
		if !a.storeEntry(&journalEntry{mover: now.mover, keys: keys}) {
			return now, false
		} else if w.without == tableAfterEntry {
			return now, true
		}
	}
}

// shownIndex returns the X-Consul-Index of a read of a key. For an absent key, that is the index of all keys.
func (w *world) shownIndex(e entry) int {
	if e.index == 0 {
		return max(w.lastIndex, 1)
	}
	return e.index
}

// changes returns the keys that may have changed since its last call.
func (m *mover) changes() (keys keySet) {
	w := m.w
	if m.to == consul {
		m.pause()
		for _, key := range w.feed[m.cursor:] {
			keys[key] = true
		}
		m.cursor = len(w.feed)
		if w.happens(w.stalls) { // the cursor is lost
			keys = keySet{}
			if w.without != allIfCursorLost {
				keys = allKeys
			}
		}
		return keys
	}
	for _, e := range slices.Clone(w.journal) { // a list is no snapshot
		if e.mover != m.id {
			continue
		}
		m.pause()
		keys = keys.with(e.keys)
		if !e.isOpen || w.without == keepOpenEntries {
			w.journal = slices.DeleteFunc(w.journal, func(other *journalEntry) bool { return other == e })
		}
	}
	return keys
}

// copyWhileOpen compares all keys, and then those that have changed.
func (m *mover) copyWhileOpen() bool {
	w := m.w
	m.cursor = len(w.feed)
	ok := m.copy(allKeys)
	if w.without == cursorBeforePass {
		m.cursor = len(w.feed)
	}
	for ok && w.tracks && w.rng.IntN(2) == 0 {
		m.sleep(w.rng.IntN(w.duration / 4))
		ok = m.copy(m.changes())
	}
	if w.without == pollWhenClosed {
		m.early = m.changes()
	}
	return ok
}

// copyWhileClosed is the final pass.
func (m *mover) copyWhileClosed() bool {
	w := m.w
	m.isFinal = true
	if !w.tracks {
		return m.copy(allKeys)
	} else if w.without == pollWhenClosed {
		return m.copy(m.early.with(m.held))
	}
	held := m.held
	if w.without == compareHeldLocks {
		held = keySet{}
	}
	for ; m.copy(m.changes().with(held)); held = (keySet{}) {
		if m.copies == 0 || m.to == consul || w.without == repeatFinalPass {
			return true
		}
	}
	return false
}

// writeBoth sets both keys to a value by a transaction, or deletes them recursively if the value is empty. In ringkv, that
// fails once the folder is closed.
func (a *actor) writeBoth(kind oracle.Kind, value string) {
	w := a.w
	ops := []oracle.Running{w.history.Begin(a.id, kind, "0", value), w.history.Begin(a.id, kind, "1", value)}
	isApplied := false
	if a.route(allKeys, func(to store) outcome {
		entry, routedBy := a.entry, a.routedBy
		return a.send(func() bool {
			if to == ringkv && (w.table.owner != ringkv || w.table.step == closed) {
				return false
			}
			// If a write was sent before the present move began, and has no entry, a list may show it although it is never
			// copied, and the copy may have a part of it.
			hasEntry := entry != nil && entry.mover == w.table.mover
			isUnprotected := to != w.table.owner || (w.hasJournal(w.table) && !hasEntry)
			w.hasUnprotectedWrite = w.hasUnprotectedWrite || (isUnprotected && (w.without != entryBeforeWrite || routedBy != w.table.mover))
			for key := range w.keys {
				if r := &w.ringkv[key]; to == ringkv {
					r.entry, r.version = w.newEntry(value), a.stamp(r.highest())
					w.feed = append(w.feed, key)
				} else {
					w.setInConsul(key, value)
				}
			}
			isApplied = true
			return true
		})
	}) && isApplied {
		for _, op := range ops {
			op.End(oracle.OK, oracle.Answer{})
		}
	}
}

// checkWhole records an error if the owner has only a part of a write of both keys.
func (w *world) checkWhole() {
	if e := w.entriesIn(w.table.owner); w.together && e[0].value != e[1].value {
		w.err = fmt.Errorf("%s has a part of a transaction: %v", w.table.owner, e)
	}
}

func hasTTL(value string) bool { return strings.HasSuffix(value, "~") }

// expireLater deletes a value in ringkv when its TTL ends. No record is stored for that, so the feed doesn't name it.
func (w *world) expireLater(key int, e entry) {
	w.after(w.rng.IntN(w.duration/2), func() {
		w.expired = append(w.expired, e)
		if r := &w.ringkv[key]; r.entry == e {
			w.logf("ringkv: key %d expires", key)
			w.history.Begin(0, oracle.Delete, strconv.Itoa(key), "") // its outcome stays unknown
			r.entry = entry{}
		}
	})
}

// trackedOptions returns one of the mixes of requests, by turns.
func trackedOptions(seed int) options {
	mix := seed / len(scenes) % 4
	return options{tracks: true, locks: mix == 1, together: mix == 2, ttls: mix == 3, leases: mix == 3}
}

func TestHistoriesWithTracking(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	seeds.Histories(t, func() runner.Play {
		return func(seed int, log runner.Log) error {
			opt := trackedOptions(seed)
			opt.log = log
			switches, err := play(seed, opt)
			if err == nil && switches == 0 {
				return fmt.Errorf("seed %d: all faults are over, and a move doesn't succeed", seed)
			}
			return err
		}
	})
}

func TestRulesOfTracking(t *testing.T) {
	for _, row := range []struct {
		rule rule
		seed int
		mix  options
	}{
		{entryBeforeWrite, 26095, options{together: true}},
		{entryAfterWrite, 360, options{}},
		{entryAfterRead, 20848, options{}},
		{tableAfterEntry, 125360, options{}},
		{unknownStaysOpen, 161031, options{together: true}},
		{entryNamesAllKeys, 104, options{together: true}},
		{cancelWithoutIt, 2904, options{}},
		{pollWhenClosed, 168, options{}},
		{keepOpenEntries, 44943, options{together: true}},
		{repeatFinalPass, 6631, options{together: true}},
		{compareHeldLocks, 64, options{locks: true}},
		{cursorBeforePass, 1368, options{}},
		{allIfCursorLost, 2008, options{}},
		{refuseTTL, 7472, options{ttls: true}},
	} {
		t.Run(string(row.rule), func(t *testing.T) {
			t.Parallel()
			with := row.mix
			with.tracks = true
			without := with
			without.without = row.rule
			seeds.Needed(t, row.seed,
				func(seed int) error { _, err := play(seed, without); return err },
				func(seed int) error { _, err := play(seed, with); return err })
		})
	}
}
