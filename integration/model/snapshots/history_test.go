package snapshots

import (
	"math"
	"slices"

	"github.com/anishathalye/porcupine"
)

// A state has the value of each key, or 0 for none. No value is written twice.
type state [keys]int

// An assignment gives values to some keys.
type assignment struct {
	has    [keys]bool
	values state
}

func (a *assignment) set(key, value int) {
	a.has[key] = true
	a.values[key] = value
}

// An operation is a request as its client knows it: at one moment, the keys had the values read, and got those written. If it
// hasn't ended, it may also have had no effect.
type operation struct {
	name          string
	began, ended  int64
	read, written assignment
}

// A history is what clients have seen. Its clock only orders events.
type history struct {
	clock      int64
	initial    state
	operations []*operation
	// observed has the keys that a read could return without a repair after the last event.
	observed assignment
}

func (h *history) tick() int64 {
	h.clock++
	return h.clock
}

func (h *history) begin(name string) *operation {
	op := &operation{name: name, began: h.tick()}
	h.operations = append(h.operations, op)
	return op
}

func (w *world) end(op *operation) {
	op.ended = w.tick()
	w.logf("%s has read %v, and written %v", op.name, op.read.values, op.written.values)
}

// observe adds reads of each key that an event has changed, just before and after it. A read that a quorum agrees on changes
// no node, so any history could have had these.
func (w *world) observe(before int64) {
	note := func(at int64, key, value int) {
		op := &operation{name: "observer", began: at, ended: at}
		op.read.set(key, value)
		w.operations = append(w.operations, op)
	}
	var now assignment
	for key := range keys {
		if value, ok := w.readAtOnce(key); ok {
			now.set(key, value)
		}
		if now.has[key] == w.observed.has[key] && now.values[key] == w.observed.values[key] {
			continue
		}
		if w.observed.has[key] {
			note(before, key, w.observed.values[key])
		}
		if now.has[key] {
			w.logf("key %d is %d", key, now.values[key])
			note(w.tick(), key, now.values[key])
		}
	}
	w.observed = now
}

// readAtOnce returns the value of a key, if a quorum of one epoch agrees on it.
func (w *world) readAtOnce(key int) (value int, ok bool) {
	for epoch, set := range w.replicas[slotOf(key)] {
		versions := make([]int, 0, maxNodes)
		for _, n := range w.nodes {
			r := n.records[key]
			if !set.has(n) || n.isDown || !n.isServing(key, epoch) || r.pending != 0 || !n.counts(key, r) {
				continue
			}
			if slices.Contains(versions, r.version) {
				return r.value, true
			}
			versions = append(versions, r.version)
		}
	}
	return 0, false
}

func step(s, input, _ any) (bool, any) {
	op, next := input.(*operation), s.(state)
	for key, value := range op.read.values {
		if op.read.has[key] && next[key] != value {
			return op.ended == 0, s
		}
	}
	for key, value := range op.written.values {
		if op.written.has[key] {
			next[key] = value
		}
	}
	return true, next
}

func (h *history) isLinearizable() bool {
	var operations []porcupine.Operation
	for _, op := range h.operations {
		ended := op.ended
		if ended == 0 {
			if !h.hasSeen(op.written) {
				continue
			}
			ended = math.MaxInt64
		}
		operations = append(operations, porcupine.Operation{Input: op, Call: op.began, Return: ended})
	}
	return porcupine.CheckOperations(porcupine.Model{Init: func() any { return h.initial }, Step: step}, operations)
}

// hasSeen reports whether any request has read one of these values.
func (h *history) hasSeen(written assignment) bool {
	for key, value := range written.values {
		if written.has[key] && slices.ContainsFunc(h.operations, func(op *operation) bool { return op.read.values[key] == value }) {
			return true
		}
	}
	return false
}
