// Package reservations saves the fsync of a prepare on keys that compare-and-set changes in quick
// succession. A replica reserves ballots on disk ahead of time, as a database reserves a range of a
// sequence.
//
//	                  accept 5      prepare 7     accept 7      then idle     or a crash
//	promise           5             7             7             7             above 107
//	ballot on disk    105, fsync    105           107, fsync    7, fsync      107
//
// An accept is written anyway, so its record takes along a ballot that lies Reach ahead. Up to that
// ballot, promises are made in memory. A replica that restarts takes the ballot on disk for its
// promise, and so refuses all that it has promised to refuse. To everybody else,
// that looks like a prepare whose gateway has died. Such a ballot makes reads wait, so the replica
// writes an idle key once more, with its actual promise.
//
// The package does no I/O. Start reading at Table.Begin.
package reservations

import (
	"slices"
	"sync"
	"time"

	"ringkv/hashring/protocol/record"
)

// Reach is how far a reservation reaches past the version of its record. It is also the longest time
// between two versions of a key that counts as quick succession.
const Reach = 100 * time.Millisecond

// maxKeys bounds a Table. Further keys get their promises written.
const maxKeys = 1024

// upTo returns the highest ballot that the record of version v reserves.
func upTo(v record.Version) record.Version { return record.At(v.Moment().Add(Reach)) }

// Worthwhile reports whether the accept of rec in place of own is likely to be followed by another
// prepare soon. Locks and transactions need intents, which are always written. The ballot of a
// tombstone would keep it from being collected.
func Worthwhile(own, rec record.Record) bool {
	return own.Derived && own.Lock == nil && rec.Lock == nil && !rec.Deleted &&
		!rec.Version.After(upTo(own.Version))
}

// A Table has the actual promises of the keys whose ballot on disk may be a reservation. To lose an
// entry is safe, since the ballot on disk is never lower. The zero Table is empty. Anybody may call
// Actual; the other methods are for the replica's committer.
type Table struct {
	mu   sync.Mutex // guards keys; the committer may read them without it
	keys map[string]entry
}

type entry struct {
	promised record.Version // the highest ballot that the replica has promised, or is about to
	idle     bool           // the key hasn't changed since the last TakeIdle

	// version is the version of the stored record that holds the reservation. It is zero if the key's
	// promises have to be written to disk.
	version record.Version
}

// Len returns the number of keys.
func (t *Table) Len() int { return len(t.keys) }

// Actual returns a record from the store with the replica's promise in place of a reservation. If the
// promise is forgotten, that is the next ballot after the reservation. So no other replica, and no
// later line on disk, takes the promise for a reservation.
func (t *Table) Actual(rec record.Record) record.Record {
	if !rec.Ballot.IsReservation() {
		return rec
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if e, known := t.keys[rec.Key]; known {
		rec.Ballot = e.promised
	} else {
		rec.Ballot = record.Version{HLC: rec.Ballot.HLC + 1}
	}
	return rec
}

// Promise takes records that differ from the stored ones only in their ballots. If all those ballots
// are reserved, it promises them and returns true. Otherwise the records have to be stored.
func (t *Table) Promise(records []record.Record) bool {
	for _, rec := range records {
		if v := t.keys[rec.Key].version; v.IsZero() || v != rec.Version || rec.Ballot.After(upTo(v)) {
			return false
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, rec := range records {
		t.keys[rec.Key] = entry{promised: rec.Ballot, version: rec.Version}
	}
	return true
}

// Begin returns records as they are to be stored: those whose version is in wanted reserve ballots.
// It notes their promises before the store shows them, or a reader would find a new record with an
// old promise. undo must be called if the write fails.
func (t *Table) Begin(records []record.Record, wanted map[string]record.Version) (
	stored []record.Record, undo func(),
) {
	if len(t.keys)+len(wanted) == 0 {
		return records, func() {}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.keys == nil {
		t.keys = map[string]entry{}
	}
	stored = slices.Clone(records)
	before := map[string]record.Version{}
	for i, rec := range records {
		e, known := t.keys[rec.Key]
		if known {
			before[rec.Key] = e.promised
		}
		if v, ok := wanted[rec.Key]; ok && v == rec.Version && !rec.Ballot.After(upTo(v)) &&
			(known || len(t.keys) < maxKeys) {
			t.keys[rec.Key] = entry{promised: rec.Ballot, version: v}
			stored[i].Ballot = upTo(v)
		} else if known {
			t.keys[rec.Key] = entry{promised: rec.Ballot}
		}
	}
	return stored, func() { t.undo(records, before) }
}

// undo takes back the promises of records that the store has failed to write. They may still turn up
// after a restart, in place of a reservation. So no more promises are made in memory for their keys.
func (t *Table) undo(records []record.Record, before map[string]record.Version) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, rec := range records {
		if promised, known := before[rec.Key]; known {
			t.keys[rec.Key] = entry{promised: promised}
		} else {
			delete(t.keys, rec.Key)
		}
	}
}

// TakeIdle returns the keys that haven't changed since the last call, or all keys, in order. No more
// promises are made in memory for these.
func (t *Table) TakeIdle(all bool) (idle []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, e := range t.keys {
		if e.idle || all {
			idle, e.version = append(idle, key), record.Version{}
		}
		e.idle = true
		t.keys[key] = e
	}
	slices.Sort(idle)
	return idle
}

// Forget removes a key whose ballot on disk is no reservation any more.
func (t *Table) Forget(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.keys, key)
}
