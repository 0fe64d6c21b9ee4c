package oracle

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// This file is the search of CheckLocks (Wing and Gong, 1993, with Lowe's cache of dead ends).
// Porcupine can't do it: the end of a session is no request, and may free a key any number of times.
// prune.go keeps it from trying orders that differ in nothing that matters.

// maxTried bounds the memory of a search: how many positions it may try.
const maxTried = 500_000

// A cell is what Consul holds for one key.
type cell struct {
	Entry
	delayedBy string // the session whose lock delay may still run
}

// A step is a request in the search.
type step struct {
	*Request
	uses  []string // the keys that it shows, checks or writes
	taken bool     // the step is part of the linearization being tried
}

// A move changes one key. It is a write, or the end of the session that holds the key.
type move struct {
	step *step // nil for the end of a session
	key  string
	next cell
}

type orderSearch struct {
	sessions Sessions
	skew     time.Duration
	keys     []string
	steps    []*step // all steps, sorted by invocation time

	state   map[string]cell
	cellIDs map[cell]uint64     // short names for use in positions
	visited map[string][][]byte // by position, each set of unknown writes with which it was reached
	tried   int                 // the number of those sets
	stuckAt *Request            // the latest answer that no order got past
}

func newOrderSearch(requests []Request, sessions Sessions, skew time.Duration) *orderSearch {
	s := &orderSearch{sessions: sessions, skew: skew, state: map[string]cell{},
		cellIDs: map[cell]uint64{}, visited: map[string][][]byte{}}
	for _, r := range requests {
		if r.Verb != List {
			s.keys = append(s.keys, r.Key)
		}
		s.keys = slices.AppendSeq(s.keys, maps.Keys(r.Seen))
	}
	slices.Sort(s.keys)
	s.keys = slices.Compact(s.keys)
	for _, r := range requests {
		if r.Outcome == Unknown {
			r.Return = Never
		}
		s.add(&r)
	}
	slices.SortStableFunc(s.steps, func(a, b *step) int { return cmp.Compare(a.Call, b.Call) })
	return s
}

// add adds the step of a request.
func (s *orderSearch) add(r *Request) {
	st := &step{Request: r, uses: s.keys}
	s.steps = append(s.steps, st)
	if r.Verb != List {
		st.uses = []string{r.Key}
		for _, c := range r.If {
			st.uses = append(st.uses, c.Key)
		}
	}
}

// explains reports whether the steps that aren't taken have an order, from the present state on.
func (s *orderSearch) explains() bool {
	var passed []*step
	defer func() {
		for _, st := range passed {
			st.taken = false
		}
	}()
	// A step that changes nothing is best taken as soon as it fits.
	ready, due := s.ready()
	for before := -1; before < len(passed); ready, due = s.ready() {
		before = len(passed)
		for _, st := range ready {
			if s.fitsUnchanged(st) {
				st.taken, passed = true, append(passed, st)
			}
		}
	}
	if due == nil {
		return true
	}
	if s.stuckAt == nil || due.Return > s.stuckAt.Return {
		s.stuckAt = due.Request
	}
	// All successors are visited before any is explored. Otherwise the search would reach the effect of
	// one unknown write by way of each subset of the others first.
	moves := slices.DeleteFunc(s.moves(ready, s.relevantKeys(ready, due), due.Return),
		func(m move) bool { return !s.with(m, s.visit) })
	return slices.ContainsFunc(moves, func(m move) bool { return s.with(m, s.explains) })
}

// ready returns the steps that may come next, and the one among them with the earliest answer. That is
// nil if all answers have their place.
func (s *orderSearch) ready() (ready []*step, due *step) {
	for _, st := range s.steps {
		if due != nil && st.Call > due.Return {
			break
		}
		if st.taken {
			continue
		}
		if ready = append(ready, st); st.Outcome == OK && (due == nil || st.Return < due.Return) {
			due = st
		}
	}
	return ready, due
}

// moves returns what may happen to some keys by some time, the likeliest first: acknowledged writes,
// ends of sessions, and writes of unknown outcome.
func (s *orderSearch) moves(ready []*step, keys []string, by int64) []move {
	var acknowledged, ends, unknown []move
	for _, st := range ready {
		if st.reads() || st.Refused || !slices.Contains(keys, st.Key) || !s.mayWrite(st.Request) {
			continue
		}
		if m := (move{st, st.Key, written(s.state[st.Key], st.Request)}); st.Outcome == OK {
			acknowledged = append(acknowledged, m)
		} else {
			unknown = append(unknown, m)
		}
	}
	for _, key := range keys {
		if c := s.state[key]; c.Session != "" && s.sessions[c.Session].Ended <= by {
			ends = append(ends, move{nil, key, freed(c, s.sessions[c.Session])})
		}
	}
	return slices.Concat(acknowledged, ends, unknown)
}

// with makes a move, calls f, and takes the move back.
func (s *orderSearch) with(m move, f func() bool) bool {
	was := s.state[m.key]
	s.state[m.key] = m.next
	defer func() { s.state[m.key] = was }()
	if m.step != nil {
		m.step.taken = true
		defer func() { m.step.taken = false }()
	}
	return f()
}

// fitsUnchanged reports whether st is a read or a refusal that the state explains.
func (s *orderSearch) fitsUnchanged(st *step) bool {
	if st.reads() {
		return s.firstMismatch(st) < 0
	}
	return st.Refused && (!s.holds(st.Request) || (st.Verb == Acquire && s.state[st.Key].delayedBy != ""))
}

// firstMismatch returns the index in st.uses of a key that isn't as the read st shows it, or -1.
func (s *orderSearch) firstMismatch(st *step) int {
	return slices.IndexFunc(st.uses, func(key string) bool { return s.state[key].Entry != st.Seen[key] })
}

// holds reports whether the conditions of a write hold.
func (s *orderSearch) holds(r *Request) bool {
	for _, c := range r.If {
		switch e := s.state[c.Key].Entry; {
		case c.Session != "" && e.Session == c.Session, c.Session == "" && e == c.Entry:
		case r.Verb == Remove && c.Key == r.Key && e == Entry{}: // Consul says true of an absent key
		default:
			return false
		}
	}
	holder := s.state[r.Key].Session
	return r.Session == "" || holder == r.Session || (r.Verb == Acquire && holder == "")
}

// mayWrite reports whether a write can take effect now.
func (s *orderSearch) mayWrite(r *Request) bool {
	if r.Verb == Acquire {
		if own := s.sessions[r.Session]; own.Ended < r.Call && !own.Restored {
			return false
		}
		if id := s.state[r.Key].delayedBy; id != "" &&
			r.Return < s.sessions[id].Ended+int64(s.sessions[id].Delay-s.skew) {
			return false
		}
	}
	return s.holds(r)
}

// written returns what a write makes of a key, as in Consul 1.22.
func written(c cell, r *Request) cell {
	c.Value = r.Value
	switch r.Verb {
	case Set:
		c.LockIndex = 0
	case Remove:
		c.Entry = Entry{}
	case Acquire:
		if c.Session == "" {
			c.LockIndex++
		}
		c.Session, c.delayedBy = r.Session, ""
	case Release:
		c.Session = ""
	}
	return c
}

// freed returns what the end of its holder makes of a key.
func freed(c cell, holder Session) cell {
	if holder.Delay > 0 {
		c.delayedBy = c.Session
	}
	if c.Session = ""; holder.Delete {
		c.Entry = Entry{}
	}
	return c
}
