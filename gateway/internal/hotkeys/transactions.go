package hotkeys

import (
	"sync/atomic"
	"time"

	"ringkv/gateway/record"
)

// Transactions is what a coordinator remembers of those that its requests have met, so that a list of a
// thousand keys waits for one only once, and reads its decision only once. The zero Transactions is
// empty. It is safe for concurrent use.
type Transactions struct {
	met       [256]atomic.Pointer[Meeting] // each has one place, which another may take
	committed atomic.Pointer[committed]
}

// A Meeting is when the transaction with a ballot was first in the way.
type Meeting struct {
	Ballot record.Version
	At     time.Time
}

type committed struct {
	id      record.Version
	changes map[string]record.Record
}

// Meet returns the first meeting with a transaction, which may be this one.
func (t *Transactions) Meet(ballot record.Version) Meeting {
	place := &t.met[(ballot.HLC^ballot.Writer)*0x9e3779b97f4a7c15>>56] // Fibonacci hashing
	m := place.Load()
	if m == nil || m.Ballot != ballot {
		m = &Meeting{ballot, time.Now()}
		place.Store(m)
	}
	return *m
}

// Remember keeps the changes of a committed transaction in place of the last, if it has many.
func (t *Transactions) Remember(id record.Version, changes map[string]record.Record) {
	if len(changes) > 2 {
		t.committed.Store(&committed{id, changes})
	}
}

// Changes returns what Remember has kept of a transaction, or nil.
func (t *Transactions) Changes(id record.Version) map[string]record.Record {
	if last := t.committed.Load(); last != nil && last.id == id {
		return last.changes
	}
	return nil
}
