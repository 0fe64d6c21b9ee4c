package ownership

import (
	"strconv"
	"strings"
)

// This file says which moves have a journal (see package migration/journal). The ownership table gets no new fields, so
// a mover asks for a journal through the move's ID.

const journalMark = "-journal-"

// JournaledID returns the ID of an adoption that has a journal. random makes the ID unique. consulIndex is an index that
// Consul has reached before the move begins.
func JournaledID(random string, consulIndex uint64) string {
	return random + journalMark + strconv.FormatUint(consulIndex, 10)
}

// HasJournal reports whether gateways have to record the keys that change during the move. m may be nil.
func (m *Move) HasJournal() bool { return m != nil && strings.Contains(m.ID, journalMark) }

// FirstIndex returns the index that was given to JournaledID. The mover copies all writes up to it without the journal.
func (m *Move) FirstIndex() uint64 {
	_, text, _ := strings.Cut(m.ID, journalMark)
	index, _ := strconv.ParseUint(text, 10, 64) // 0 only causes more entries
	return index
}

// JournalFor returns the ID of the move whose journal has to name changes of spans, or "" if there is none.
func (v *View) JournalFor(spans []Span) string {
	if v.Table.Move.HasJournal() && v.Locate(spans...).Moving {
		return v.Table.Move.ID
	}
	return ""
}
