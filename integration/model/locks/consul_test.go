package locks

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/anishathalye/porcupine"

	"ringkv/hashring/protocol/record"
)

// This file is Consul: its sessions, which ringkv asks about, and its KV, which ringkv has to imitate.

// The sessions differ in what their end does: a releases its keys, b deletes them, and c has a lock
// delay.
var sessionIDs = [...]string{"a", "b", "c"}

// sessions is what Consul knows of them.
type sessions struct {
	alive    map[string]bool
	snapshot map[string]bool // an old state: that of a server which is behind, and of a backup
	ended    map[string]bool // at some time; a restore may have brought the session back
	cDeletes bool
	endedAt  map[string]int64 // when the sessions ended that no restore brings back
}

// lockOf returns the Lock that a session puts on a key.
func (s *sessions) lockOf(id string) record.Lock {
	if id == "c" {
		return record.Lock{Session: id, Delete: s.cDeletes, Delay: longDelay}
	}
	return record.Lock{Session: id, Delete: id == "b"}
}

// look asks Consul for a session, as package sessions does.
func (w *world) look(id string) (alive, known bool) {
	if !w.troubled {
		return w.alive[id], true
	}
	switch w.rng.IntN(8) {
	case 0: // Consul is down
		return false, w.without == silenceKeeps
	case 1: // a server takes itself for the leader, and is behind
		return w.snapshot[id], w.without == askLeader
	case 2: // ACLs hide the session: the read lacks it, and only a renewal tells 403 from 404
		return false, !w.alive[id] || w.without == askRenew
	}
	return w.alive[id], true
}

// An entry is what a client sees of a key.
type entry struct {
	value     uint64 // 0 if the key is absent
	session   string
	lockIndex uint64
	expires   bool
	delayed   bool
}

type kv [keys]entry

// An event is one request and its answer.
type event struct {
	kind    kind
	key     int
	session string
	value   uint64
	expires bool        // the value is written with a TTL
	lock    record.Lock // of free: what the session's end does
	reads   [keys]bool  // the keys that the answer shows

	call, answered int64 // answered is 0 if the outcome is unknown
	ok             bool
	seen           kv
}

func (e *event) String() string {
	text := fmt.Sprintf("%d..%d %s key %d, session %q, value %d: %t", e.call, e.answered, e.kind, e.key,
		e.session, e.value, e.ok)
	for key, shown := range e.reads {
		if shown {
			text += fmt.Sprintf(", key %d is %+v", key, e.seen[key])
		}
	}
	return text
}

// apply returns the state after the request, and whether its condition held.
func (e *event) apply(s kv) (_ kv, ok bool) {
	at := &s[e.key]
	written := entry{value: e.value, expires: e.expires, session: at.session, delayed: at.delayed}
	switch e.kind {
	case put, checkedPut:
		*at = written
	case blindPut:
		*at = entry{value: e.value, expires: e.expires}
	case fencedPut:
		if ok = s[lockKey].session == e.session; ok {
			*at = written
		}
		return s, ok
	case remove:
		*at = entry{delayed: at.delayed}
	case expire:
		if ok = at.expires; ok {
			*at = entry{delayed: at.delayed}
		}
		return s, ok
	case acquire:
		if at.delayed || (at.session != "" && at.session != e.session) {
			return s, false
		}
		if written.session, written.lockIndex = e.session, at.lockIndex; at.session == "" {
			written.lockIndex++
		}
		*at = written
	case release:
		if at.session != e.session {
			return s, false
		}
		written.session, written.lockIndex = "", at.lockIndex
		*at = written
	case free:
		if at.session != e.session {
			return s, false
		}
		if at.session = ""; e.lock.Delete {
			*at = entry{}
		}
		at.delayed = e.lock.Delay > 0
	}
	return s, true
}

var consulKV = porcupine.Model{
	Init: func() any { return kv{} },
	Step: func(state, input, _ any) (bool, any) {
		before, e := state.(kv), input.(*event)
		after, ok := e.apply(before)
		fits := ok == e.ok
		for key, shown := range e.reads {
			fits = fits && (!shown || e.seen[key] == before[key])
		}
		return fits || e.answered == 0, after
	},
}

// searchTimeout bounds the search of one history, and so its memory. Most take microseconds.
const searchTimeout = 20 * time.Second

// noteEnds has each acquisition take effect before the end of its session, by moving its answer there.
func (s *sessions) noteEnds(events []*event) error {
	for _, e := range events {
		end, ended := s.endedAt[e.session]
		if e.kind != acquire || !e.ok || !ended || e.answered < end {
			continue
		}
		if end < e.call {
			return fmt.Errorf("%v, though the session has ended at %d", e, end)
		}
		e.answered = end
	}
	return nil
}

// explain looks for an order of the events in which Consul would have given their answers. One without
// an answer may take effect at any time after its call, also after all others.
func explain(events []*event) error {
	var ops []porcupine.Operation
	for _, e := range events {
		switch {
		case e.kind == free && !e.ok: // no client sees it, and many at a time would make the search explode
		case e.answered != 0:
			ops = append(ops, porcupine.Operation{Input: e, Call: e.call, Return: e.answered})
		case e.kind != get:
			ops = append(ops, porcupine.Operation{Input: e, Call: e.call, Return: math.MaxInt64})
		}
	}
	text := "no order explains the answers:"
	switch porcupine.CheckOperationsTimeout(consulKV, ops, searchTimeout) {
	case porcupine.Ok:
		return nil
	case porcupine.Unknown:
		text = "the search for an order of these answers took too long:"
	}
	for _, e := range events {
		text += "\n" + e.String()
	}
	return errors.New(text)
}
