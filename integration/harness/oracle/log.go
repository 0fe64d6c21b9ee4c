package oracle

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// A Log is the changes of one key, as one response has listed them.
type Log struct {
	Key     string
	Since   string   // the version at which it begins
	Changes []Change // the first may be the value that the key had at Since
	Call    int64    // when the client asked
}

// A Change is one entry of a Log.
type Change struct {
	Version string
	Value   string
	Deleted bool
}

func (c Change) content() content { return content{present: !c.Deleted, value: c.Value} }

func (c Change) String() string { return fmt.Sprintf("%s %v", c.Version, c.content()) }

// CheckLogs returns an error unless each log has every acknowledged write after its start exactly once, and no rejected
// write. Their order has to agree with real time, and a Cas has to follow the value that it wanted.
//
// A write may appear or not only if its outcome was unknown when the read began. If it does appear, the value before it
// may follow once more. The value at the start of a log is a PastRead, which CheckPast judges.
func CheckLogs(ops []Op, logs []Log) error {
	byKey := map[string][]Log{}
	for _, l := range logs {
		byKey[l.Key] = append(byKey[l.Key], l)
	}
	return eachKey("a log has each acknowledged write once, and no rejected one", ops, func(v *violation, key string, ops []Op) {
		for _, l := range byKey[key] {
			for _, f := range l.Faults(ops) {
				v.add("the log of %q since %s, read at %v: %v", key, l.Since, time.Duration(l.Call), f)
			}
		}
	})
}

// A LogFaultKind is a way in which a log can be wrong.
type LogFaultKind string

// The kinds of LogFault.
const (
	Rejected  LogFaultKind = "rejected"  // the log has a write that had no effect, or that nobody sent
	Missing   LogFaultKind = "missing"   // the log is missing an acknowledged write
	Repeated  LogFaultKind = "repeated"  // the log has an acknowledged write more than once
	Misplaced LogFaultKind = "misplaced" // the log has an acknowledged write where it can't have taken effect
)

// A LogFault is one write about which a log is wrong.
type LogFault struct {
	Kind   LogFaultKind
	Detail string
}

func (f LogFault) String() string { return fmt.Sprintf("a write is %s:\n%s", f.Kind, f.Detail) }

// Faults returns what CheckLogs finds wrong with one log, given the operations on its key.
func (l Log) Faults(ops []Op) []LogFault {
	w := &logWalk{Log: l, puts: map[string]Op{}, shown: map[string]bool{}, placed: map[string]bool{}, isStart: true}
	for _, op := range ops {
		switch {
		case op.puts():
			w.puts[op.Value] = op
		case op.Kind == Delete:
			w.deletes = append(w.deletes, op)
		case op.Kind == Rewrite && op.openAt(l.Call):
			w.rewrites = append(w.rewrites, op)
		}
	}
	for w.at = range l.Changes {
		w.step(l.Changes[w.at])
	}
	w.checkNoDeleteBefore(l.Call)
	for _, op := range ops {
		if w.lacks(op) {
			w.faults = append(w.faults, LogFault{Missing, op.String()})
		}
	}
	return w.faults
}

// A logWalk goes through the changes of a log in their order.
type logWalk struct {
	Log
	puts     map[string]Op // the writes of values, by value
	deletes  []Op          // the deletes that have yet to explain a change
	rewrites []Op          // the rewrites whose outcome is unknown

	at      int             // the index of the present change
	shown   map[string]bool // the values that the log has shown so far
	placed  map[string]bool // the shown values that an acknowledged write explains
	isStart bool            // no change so far is known to have taken effect
	last    Op              // the write of the last change that is known to have taken effect; unset while isStart is true
	open    []content       // the changes after last, which may not have taken effect
	faults  []LogFault
}

// fault notes what is wrong with the present change, and shows the changes around it.
func (w *logWalk) fault(kind LogFaultKind, format string, args ...any) {
	var text strings.Builder
	fmt.Fprintf(&text, format, args...)
	for i := max(w.at-3, 0); i < min(w.at+2, len(w.Changes)); i++ {
		mark := " "
		if i == w.at {
			mark = ">"
		}
		fmt.Fprintf(&text, "\n%s %v", mark, w.Changes[i])
	}
	w.faults = append(w.faults, LogFault{kind, text.String()})
}

func (w *logWalk) step(c Change) {
	w.shown[c.Value] = w.shown[c.Value] || !c.Deleted
	put, isSent := w.puts[c.Value]
	switch {
	case w.isOpenRewrite(c), !c.Deleted && isSent && put.openAt(w.Call):
		w.open = append(w.open, c.content())
	case !w.isStart && len(w.open) > 0 && contentOf(w.last) == c.content(): // the open changes have had no effect
		w.open = nil
	case c.Deleted:
		w.stepToDeletion(c)
	case !isSent:
		w.fault(Rejected, "nobody has sent it")
	case !put.writes():
		w.fault(Rejected, "%v", put)
	case w.placed[c.Value]:
		w.fault(Repeated, "%v", put)
	default:
		w.placed[c.Value] = true
		w.place(put)
	}
}

// isOpenRewrite reports whether a change may come from a Rewrite of unknown outcome. The value at the start of the log has
// the version of its first write.
func (w *logWalk) isOpenRewrite(c Change) bool {
	return slices.ContainsFunc(w.rewrites, func(r Op) bool {
		return contentOf(r) == c.content() && (r.Version == c.Version || max(r.Version, c.Version) <= w.Since)
	})
}

// place checks that an acknowledged write may follow the last one, and makes it the last.
func (w *logWalk) place(op Op) {
	wanted := content{present: !op.Absent, value: op.Wanted}
	switch {
	case w.isStart:
	case op.Return < w.last.Call:
		w.fault(Misplaced, "%v\nhad ended before\n%v", op, w.last)
	case op.Kind == Cas && wanted != contentOf(w.last) && !slices.Contains(w.open, wanted):
		w.fault(Misplaced, "%v\ncan't follow\n%v", op, w.last)
	case op.puts():
		w.checkNoDeleteBefore(op.Call)
	}
	w.isStart, w.last, w.open = false, op, nil
}

// stepToDeletion looks for the delete that has made a change. All deletes store the same, so without a version it takes the
// first to end of those that fit between the writes around it.
func (w *logWalk) stepToDeletion(c Change) {
	end := int64(Never)
	for _, later := range w.Changes[w.at:] {
		if put := w.puts[later.Value]; !later.Deleted && !w.placed[later.Value] && put.acknowledgedAt(w.Call) {
			end = min(end, put.Return)
		}
	}
	first, mayBeOpen := -1, w.isStart && len(w.open) > 0
	for i, op := range w.deletes {
		fits := op.Call < end && (w.isStart || op.settled() > w.last.Call)
		switch {
		case op.acknowledgedAt(w.Call) && op.Version == c.Version:
			w.place(op)
			return
		case fits && op.openAt(w.Call):
			mayBeOpen = true
		case fits && op.writes() && op.Version == "" && (first < 0 || op.Return < w.deletes[first].Return):
			first = i
		}
	}
	switch {
	case mayBeOpen:
		w.open = append(w.open, c.content())
	case first < 0:
		w.fault(Rejected, "no delete can have taken effect there")
	default:
		// The delete may be another one, so its times say nothing about the writes that follow.
		w.last = Op{Kind: Delete, Key: w.Key, Call: w.last.Call, Return: w.deletes[first].Return, Outcome: OK}
		w.isStart, w.open, w.deletes = false, nil, slices.Delete(w.deletes, first, first+1)
	}
}

// checkNoDeleteBefore notes a fault if the log has no deletion after the last value, although one was acknowledged between
// that value and a time.
func (w *logWalk) checkNoDeleteBefore(end int64) {
	if w.isStart || !w.last.puts() || slices.Contains(w.open, content{}) {
		return
	}
	for _, op := range w.deletes {
		if op.Version == "" && op.Call > w.last.Return && op.acknowledgedAt(min(end, w.Call)) {
			w.fault(Missing, "%v", op)
		}
	}
}

// lacks reports whether a write has to be in the log, and isn't. It leaves deletes without a version to checkNoDeleteBefore.
func (w *logWalk) lacks(op Op) bool {
	switch {
	case !op.acknowledgedAt(w.Call):
		return false
	case op.puts():
		return !w.shown[op.Value] && (op.Version > w.Since || w.beganAfterAShownWrite(op))
	case op.Kind == Delete && op.Version > w.Since:
		next, _ := slices.BinarySearchFunc(w.Changes, op.Version+"+", func(c Change, v string) int {
			return strings.Compare(c.Version, v)
		})
		return next > 0 && !w.Changes[next-1].Deleted
	}
	return false
}

func (w *logWalk) beganAfterAShownWrite(op Op) bool {
	return slices.ContainsFunc(w.Changes, func(c Change) bool {
		return w.placed[c.Value] && !c.Deleted && w.puts[c.Value].Return < op.Call
	})
}
