package oracle

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
)

// CheckLocks returns an error unless the requests of each folder have one order, over all of its keys,
// in which Consul would have given the same answers. So a lock has one holder, a write that checks
// another key takes effect while the check holds, and contention alone refuses nothing.
//
// It allows for two differences from Consul:
//
//   - A session's end frees each of its keys at a moment of its own, at any time after the end.
//   - A lock delay is shorter by up to skew, the most that two clocks differ. It may be any longer.
//
// The search is exponential in the writes that overlap on one key, and in those of unknown outcome that
// could explain the same refusals. A folder with too many fails the check.
func CheckLocks(requests []Request, sessions Sessions, skew time.Duration) error {
	v := &violation{promise: "a lock and the keys that it fences are linearizable together"}
	folders := map[string][]Request{}
	for _, r := range requests {
		if r.InvalidSession && r.Return < sessions[r.Session].Ended {
			v.add("a living session was called invalid: %v", r)
		}
		if r.Outcome == OK || (r.Outcome == Unknown && !r.reads()) {
			folders[r.folder()] = append(folders[r.folder()], r)
		}
	}
	for _, folder := range slices.Sorted(maps.Keys(folders)) {
		s := newOrderSearch(folders[folder], sessions, skew)
		switch {
		case s.explains():
		case s.tried >= maxTried:
			v.add("%q was not decided within %d steps", folder, maxTried)
		default:
			v.add("no order explains %q. The longest ends before\n%v\nof:%s", folder, s.stuckAt,
				requestListing(folders[folder], s.stuckAt.Return))
		}
	}
	return v.err()
}

// requestListing returns the last requests that began before some time, one a line.
func requestListing(requests []Request, before int64) string {
	const most = 40
	var lines []string
	for _, r := range requests {
		if r.Call <= before {
			lines = append(lines, "\n"+r.String())
		}
	}
	return strings.Join(lines[max(0, len(lines)-most):], "")
}

// CheckFreed returns an error if a read that began after some time shows a lock of a session that has
// ended. It also fails if no read began after that time.
func CheckFreed(requests []Request, sessions Sessions, after int64) error {
	v := &violation{promise: "the locks of ended sessions are freed"}
	reads := 0
	for _, r := range requests {
		if !r.reads() || r.Outcome != OK || r.Call < after {
			continue
		}
		reads++
		for _, key := range slices.Sorted(maps.Keys(r.Seen)) {
			if holder := r.Seen[key].Session; holder != "" && sessions[holder].Ended < after {
				v.add("%q is held by a session that ended at %v: %v", key,
					time.Duration(sessions[holder].Ended), r)
			}
		}
	}
	if reads == 0 {
		v.add("nobody has read anything since %v", time.Duration(after))
	}
	return v.err()
}

// A Turn is a time in which a client may rely on its slot of a semaphore, unless its session ends.
type Turn struct {
	Session  string
	From, To int64
}

// CheckSemaphore returns an error if more than limit clients had their turn at once.
func CheckSemaphore(turns []Turn, sessions Sessions, limit int) error {
	v := &violation{promise: "a semaphore keeps its limit"}
	var inside []Turn
	byStart := func(a, b Turn) int { return cmp.Compare(a.From, b.From) }
	for _, turn := range slices.SortedFunc(slices.Values(turns), byStart) {
		inside = slices.DeleteFunc(append(inside, turn), func(other Turn) bool {
			return min(other.To, sessions[other.Session].Ended) < turn.From
		})
		if len(inside) > limit {
			v.add("%d holders of at most %d at %v: %v", len(inside), limit, time.Duration(turn.From),
				inside)
		}
	}
	return v.err()
}

// CheckDecided returns an error if a conditional write ended with an unknown outcome. It is for
// histories in which all replicas answered: losing a race is then no excuse.
func CheckDecided(ops []Op, requests []Request) error {
	v := &violation{promise: "a conditional write has a known outcome while all replicas answer"}
	for _, op := range ops {
		if op.Kind == Cas && op.Outcome == Unknown {
			v.add("%v", op)
		}
	}
	for _, r := range requests {
		if (len(r.If) > 0 || r.Session != "") && r.Outcome == Unknown {
			v.add("%v", r)
		}
	}
	return v.err()
}
