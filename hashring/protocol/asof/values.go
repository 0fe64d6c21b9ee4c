package asof

import "ringkv/hashring"

// ShareValues lets a node leave out all values but those of these slots, since other nodes send them. Here, the zero Slots
// stands for none. The page ends where it would with all values.
func (q *Query) ShareValues(slots Slots) { q.sharesValues, q.valueSlots = true, slots }

// LeavesValueToOthers reports whether a node leaves out the value of a line, with its type and flags. It never leaves out
// an empty value, because Line.OmitsValue couldn't tell.
func (q *Query) LeavesValueToOthers(l *Line) bool {
	return q.sharesValues && l.Size > 0 && !q.valueSlots.hasBit(hashring.SlotOf(l.Key))
}

// OmitsValue reports whether the line has a value that its node could have sent, and didn't.
func (l *Line) OmitsValue() bool { return !l.Deleted && !l.Damaged && len(l.Value) < l.Size }
