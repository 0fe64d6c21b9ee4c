package oracle

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Availability is what clients noticed between two times.
type Availability struct {
	Total    int           // operations that were under way, but for those that are excused
	Errors   int           // those of them that weren't answered OK
	Excused  int           // operations that were under way while the machine stood still for long
	Gap      time.Duration // the longest that any one client went without an OK answer
	Recovery time.Duration // from the beginning until the last error; 0 without errors
	GapOp    Op            // the answer that ended the gap; the zero Op if none did
	FirstErr Op
}

// Share returns the errors' part of all operations, 0 to 1.
func (a Availability) Share() float64 {
	if a.Total == 0 {
		return 0
	}
	return float64(a.Errors) / float64(a.Total)
}

func (a Availability) String() string {
	return fmt.Sprintf("%d operations, %d errors (%.3f %%), %d excused, "+
		"longest gap %v, recovered after %v", a.Total, a.Errors, 100*a.Share(), a.Excused,
		a.Gap.Round(time.Millisecond), a.Recovery.Round(time.Millisecond))
}

// Measure looks at the operations that were under way between from and to. Each client must begin
// its next operation as soon as it has the answer to the last.
//
// Each client's own gap counts: some keys may be out of reach, and the answers to other clients
// must not hide that. Times when the machine stood still are taken off. An operation during a long
// stall says nothing, except that it ended a gap.
func Measure(ops []Op, from, to int64, stalls ...Stall) Availability {
	var a Availability
	last := map[int]int64{}
	ended := slices.Clone(ops)
	slices.SortStableFunc(ended, func(x, y Op) int { return cmp.Compare(x.Return, y.Return) })
	for _, op := range ended {
		if op.Return < from || op.Call > to {
			continue
		}
		if _, known := last[op.Client]; !known {
			last[op.Client] = from
		}
		a.count(op, from, to, stalls)
		if op.Outcome == OK {
			a.gap(last[op.Client], min(op.Return, to), op, stalls)
			last[op.Client] = op.Return
		}
	}
	for _, at := range last {
		a.gap(at, to, Op{}, stalls)
	}
	return a
}

// WithoutLostRaces returns ops without the writes of unknown outcome that overlap another write of
// their key.
func WithoutLostRaces(ops []Op) []Op {
	return slices.DeleteFunc(slices.Clone(ops), func(op Op) bool {
		return op.writes() && op.Outcome == Unknown && slices.ContainsFunc(ops, func(other Op) bool {
			return other.Key == op.Key && other.Client != op.Client && other.writes() &&
				other.Call <= op.Return && op.Call <= other.Return
		})
	})
}

func (a *Availability) count(op Op, from, to int64, stalls []Stall) {
	if op.excused(stalls) {
		a.Excused++
		return
	}
	a.Total++
	if op.Outcome == OK {
		return
	}
	if a.Errors++; a.Errors == 1 {
		a.FirstErr = op
	}
	a.Recovery = time.Duration(min(op.Return, to) - from)
}

func (a *Availability) gap(from, to int64, op Op, stalls []Stall) {
	stalled, _ := Stalled(stalls, from, to)
	if d := time.Duration(to-from) - stalled; d > a.Gap {
		a.Gap, a.GapOp = d, op
	}
}

// Check returns an error if there was nothing to measure, if more than share (0 to 1) of the
// operations failed, or if a client waited longer than gap.
func (a Availability) Check(share float64, gap time.Duration) error {
	v := &violation{promise: "reads and writes go on"}
	if a.Total == 0 {
		v.add("no operation was under way")
	}
	if a.Share() > share {
		v.add("%v: more than %.3f %% errors, the first: %v", a, 100*share, a.FirstErr)
	}
	if a.Gap > gap {
		v.add("%v: a gap above %v, until %v", a, gap, a.GapOp)
	}
	return v.err()
}

// A Stall is a time in which the machine did nothing for the clients: one that was due to run at
// From ran at To. It is nothing that the store does, and whatever the store answers waits as well.
// Times are those of the history.
type Stall struct{ From, To int64 }

// longStall is above which the operations that were under way tell nothing: time limits ran out,
// here and in the cluster, while nobody could do anything.
const longStall = int64(500 * time.Millisecond)

// Stalled returns how much of the time between from and to the machine stood still: in all, and the
// longest at a stretch.
func Stalled(stalls []Stall, from, to int64) (all, longest time.Duration) {
	for _, s := range stalls {
		d := max(0, time.Duration(min(s.To, to)-max(s.From, from)))
		all, longest = all+d, max(longest, d)
	}
	return all, longest
}

// excused reports whether o was under way in a long stall.
func (o Op) excused(stalls []Stall) bool {
	for _, s := range stalls {
		if s.To-s.From > longStall && o.Call < s.To && o.Return > s.From {
			return true
		}
	}
	return false
}
