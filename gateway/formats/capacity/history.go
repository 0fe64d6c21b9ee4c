package capacity

import "ringkv/hashring"

// This file estimates what a change adds to history, so that a command can tell beforehand whether the change can be
// undone, and whether an undo would evict the values that it has yet to read.

// HistoryPath is the route to which a client posts a HistoryNeed. For an undo, the parameter since is the version as of
// which it reads old values.
const HistoryPath = "/history-room"

const (
	ballotOverhead     = 45 // the member with the ballot in a line of a segment
	createdOverhead    = 26 // the member created, in the line of a value that replaces another
	indexEntryOverhead = 10 // about what the entry of a line in a version index takes besides the key
)

// HistoryBytes are the sizes of a change on one replica, including the entries in version indexes.
type HistoryBytes struct {
	Replaced int64 `json:"replaced"` // the lines that enter history
	Written  int64 `json:"written"`  // the lines that are appended to segments
	Read     int64 `json:"read"`     // the old values that must stay in history until the change has read them
}

// Plus returns the sum of two sizes.
func (b HistoryBytes) Plus(more HistoryBytes) HistoryBytes {
	return HistoryBytes{b.Replaced + more.Replaced, b.Written + more.Written, b.Read + more.Read}
}

// A HistoryNeed is what a change takes on each replica of a slot, by slot. It assumes that each replaced value
// enters history once, so it doesn't cover the copies that a transaction makes.
type HistoryNeed map[int]HistoryBytes

// Add counts the change of one key. The sizes are results of Of:
//
//	replaced  the current value, which is deleted or overwritten; zero if there is none
//	written   the new value; zero for a deletion
//	read      the old value that an undo reads from history; otherwise zero
func (n HistoryNeed) Add(key string, replaced, written, read Bytes) {
	name := int64(len(key))
	indexed := func(line int64) int64 {
		if line == 0 {
			return 0
		}
		return line + indexEntryOverhead + name
	}
	tombstone, ballot := indexed(lineOverhead+name), indexed(lineOverhead+ballotOverhead+name)
	step := HistoryBytes{Replaced: indexed(replaced.Disk) + ballot, Written: indexed(written.Disk) + ballot,
		Read: indexed(read.Disk)}
	switch {
	case written.Disk == 0: // the new tombstone enters history when it is collected
		step.Replaced += tombstone
		step.Written += tombstone
	case replaced.Disk == 0 && read.Disk > 0: // the undo of a deletion replaces its tombstone
		step.Replaced += tombstone
	case replaced.Disk > 0:
		step.Written += createdOverhead
	}
	slot := hashring.SlotOf(key)
	n[slot] = n[slot].Plus(step)
}
