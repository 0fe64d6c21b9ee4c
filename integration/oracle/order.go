package oracle

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"time"
)

// This file is the search of CheckLocks (Wing and Gong, 1993, with Lowe's cache of dead ends).
// Porcupine can't do it: the end of a session is no request, and may free a key any number of times.

// maxTried bounds the memory of a search: how many dead ends it may meet.
const maxTried = 500_000

// A cell is what Consul holds for one key.
type cell struct {
	Entry
	delayedBy string // the session whose lock delay may still run
}

// A step is a request, or the part of a list that happens at one moment.
type step struct {
	*Request
	shows []string // the keys that it reads
	after *step    // the step that must come first; nil for none
	taken bool     // the step is part of the linearization being tried
}

type orderSearch struct {
	sessions Sessions
	skew     time.Duration
	keys     []string
	steps    []*step // all steps, sorted by invocation time

	state   map[string]cell
	cellIDs map[cell]uint64 // short names for the keys of tried
	tried   map[string]bool
	stuckAt *Request // the latest answer that no order got past
}

func newOrderSearch(requests []Request, sessions Sessions, skew time.Duration) *orderSearch {
	s := &orderSearch{sessions: sessions, skew: skew, state: map[string]cell{},
		cellIDs: map[cell]uint64{}, tried: map[string]bool{}}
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

// add adds the steps of a request.
func (s *orderSearch) add(r *Request) {
	first := &step{Request: r}
	s.steps = append(s.steps, first)
	for _, key := range s.keys {
		e, found := r.Seen[key]
		ordered := e.Session != "" || e.LockIndex > 0 || found && strings.HasSuffix(key, "/.lock")
		switch {
		case r.Verb == Read && key == r.Key, r.Verb == List && ordered:
			first.shows = append(first.shows, key)
		case r.Verb == List:
			s.steps = append(s.steps, &step{Request: r, shows: []string{key}, after: first})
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
		s.stuckAt = due
	}
	position := s.position()
	if s.tried[position] || len(s.tried) >= maxTried {
		return false
	}
	s.tried[position] = true
	return s.explainsAfterWrite(ready, OK) || s.explainsAfterSessionEnd(due.Return) ||
		s.explainsAfterWrite(ready, Unknown)
}

// ready returns the steps that may come next, and the request with the earliest answer that has no
// place yet. That is nil if all have one.
func (s *orderSearch) ready() (ready []*step, due *Request) {
	for _, st := range s.steps {
		if due != nil && st.Call > due.Return {
			break
		}
		if st.taken || st.after != nil && !st.after.taken {
			continue
		}
		if ready = append(ready, st); st.Outcome == OK && (due == nil || st.Return < due.Return) {
			due = st.Request
		}
	}
	return ready, due
}

// position names the steps that are taken, and the state.
func (s *orderSearch) position() string {
	b := make([]byte, len(s.steps)/8+1)
	for i, st := range s.steps {
		if st.taken {
			b[i/8] |= 1 << (i % 8)
		}
	}
	for _, key := range s.keys {
		id, known := s.cellIDs[s.state[key]]
		if !known {
			id = uint64(len(s.cellIDs))
			s.cellIDs[s.state[key]] = id
		}
		b = binary.AppendUvarint(b, id)
	}
	return string(b)
}

// explainsAfterWrite tries each ready write with that outcome as the next step.
func (s *orderSearch) explainsAfterWrite(ready []*step, outcome Outcome) bool {
	return slices.ContainsFunc(ready, func(st *step) bool {
		if st.reads() || st.Refused || st.Outcome != outcome || !s.mayWrite(st.Request) {
			return false
		}
		st.taken = true
		defer func() { st.taken = false }()
		return s.explainsWith(st.Key, written(s.state[st.Key], st.Request))
	})
}

// explainsAfterSessionEnd tries to free each key whose holder has ended by some time.
func (s *orderSearch) explainsAfterSessionEnd(by int64) bool {
	return slices.ContainsFunc(s.keys, func(key string) bool {
		c := s.state[key]
		holder := s.sessions[c.Session]
		if c.Session == "" || holder.Ended > by {
			return false
		}
		if holder.Delay > 0 {
			c.delayedBy = c.Session
		}
		if c.Session = ""; holder.Delete {
			c.Entry = Entry{}
		}
		return s.explainsWith(key, c)
	})
}

func (s *orderSearch) explainsWith(key string, next cell) bool {
	was := s.state[key]
	s.state[key] = next
	defer func() { s.state[key] = was }()
	return s.explains()
}

// fitsUnchanged reports whether st is a read or a refusal that the state explains.
func (s *orderSearch) fitsUnchanged(st *step) bool {
	if st.reads() {
		return !slices.ContainsFunc(st.shows, func(key string) bool {
			return s.state[key].Entry != st.Seen[key]
		})
	}
	return st.Refused && (!s.holds(st.Request) || st.Verb == Acquire && s.state[st.Key].delayedBy != "")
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
	return r.Session == "" || holder == r.Session || r.Verb == Acquire && holder == ""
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
