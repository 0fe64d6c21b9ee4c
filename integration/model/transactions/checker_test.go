package transactions

import (
	"fmt"
	"math"
	"math/bits"
	"strings"
	"testing"
)

// A value is written by one try of one request only. Zero is no value.
type value uint16

// values has the value of each key, in 16 bits.
type values uint64

func (v *values) set(key int, to value) { *v = *v&^(0xffff<<(16*key)) | values(to)<<(16*key) }

func (v values) String() string {
	return fmt.Sprint([keys]value{value(v), value(v >> 16), value(v >> 32)})
}

// An assignment gives values to some keys.
type assignment struct{ mask, values values }

func (a *assignment) set(key int, to value) {
	a.mask.set(key, 0xffff)
	a.values.set(key, to)
}

func (a assignment) String() (text string) {
	for key := range keys {
		if value(a.mask>>(16*key)) != 0 {
			text += fmt.Sprintf(" %c=%d", 'a'+key, value(a.values>>(16*key)))
		}
	}
	return text
}

// A call is a request as its client knows it: at one moment between start and end, the keys held read,
// and got written. A call that ends never may also have had no effect.
type call struct {
	name          string
	start, end    int
	read, written assignment
}

const (
	never    = math.MaxInt
	maxCalls = 64
)

// explains reports whether the calls are linearizable (Wing and Gong, 1993).
func (w *world) explains(initial values) bool {
	return linearizable(w.calls[:w.numCalls], 1<<w.numCalls-1, initial)
}

// linearizable searches an order for the calls that have a bit in left.
func linearizable(calls []call, left uint64, now values) bool {
	firstEnd := never
	for rest := left; rest != 0; rest &= rest - 1 {
		firstEnd = min(firstEnd, calls[bits.TrailingZeros64(rest)].end)
	}
	if firstEnd == never {
		return true
	}
	var writers, readers uint64
	for rest := left; rest != 0; rest &= rest - 1 {
		switch c := &calls[bits.TrailingZeros64(rest)]; {
		case c.start > firstEnd || now&c.read.mask != c.read.values:
		case c.written.mask == 0:
			readers |= rest & -rest
		default:
			writers |= rest & -rest
		}
	}
	if readers != 0 { // they change nothing, so no later place is better
		return linearizable(calls, left&^readers, now)
	}
	for ; writers != 0; writers &= writers - 1 {
		i := bits.TrailingZeros64(writers)
		if linearizable(calls, left&^(1<<i), now&^calls[i].written.mask|calls[i].written.values) {
			return true
		}
	}
	return false
}

func (w *world) describeCalls() string {
	var text strings.Builder
	for _, c := range w.calls[:w.numCalls] {
		end := fmt.Sprint(c.end)
		if c.end == never {
			end = "?"
		}
		if c.read.mask|c.written.mask != 0 {
			fmt.Fprintf(&text, "\n%4d-%-4s %-11s read%v, wrote%v", c.start, end, c.name, c.read, c.written)
		}
	}
	return text.String()
}

// checkList fails the history if a list shows a mixture: one key as a transaction wrote it, and another
// as it was before. A list promises no more than that, besides each key being as if read alone. first has
// the records of the pass that first found each key as it is in last.
func (w *world) checkList(first, last *[keys]cell) {
	for i := range w.tries[:w.numTries] {
		t := &w.tries[i]
		var shown, lacking bool
		for key := range keys {
			if t.changed.has(key) {
				shown = shown || (first[key].ordered && first[key].known() == t.id &&
					first[key].value == t.values[key])
				collected := last[key].version.IsZero() && !t.id.After(w.slots[w.slotOf[key]].watermark)
				lacking = lacking || (t.id.After(last[key].version) && !collected)
			}
		}
		if shown && lacking {
			w.failure = fmt.Errorf("a list shows a part of transaction %v: %v", short(t.id), *last)
		}
	}
}

func TestChecker(t *testing.T) {
	both := func(a, b value) (s assignment) {
		s.set(0, a)
		s.set(1, b)
		return s
	}
	for _, row := range []struct {
		name     string
		writeEnd int
		reads    [2]assignment
		want     bool
	}{
		{"old, then new", 9, [2]assignment{both(0, 0), both(1, 2)}, true},
		{"new, then old", 9, [2]assignment{both(1, 2), both(0, 0)}, false},
		{"a mixture", 9, [2]assignment{both(1, 0), both(1, 2)}, false},
		{"a lost write", 2, [2]assignment{both(0, 0), both(0, 0)}, false},
		{"an unanswered write without effect", never, [2]assignment{both(0, 0), both(0, 0)}, true},
		{"an unanswered write with effect", never, [2]assignment{both(0, 0), both(1, 2)}, true},
	} {
		calls := []call{{start: 1, end: row.writeEnd, written: both(1, 2)},
			{start: 3, end: 4, read: row.reads[0]}, {start: 5, end: 6, read: row.reads[1]}}
		if got := linearizable(calls, 0b111, 0); got != row.want {
			t.Errorf("%s: linearizable = %v", row.name, got)
		}
	}
}
