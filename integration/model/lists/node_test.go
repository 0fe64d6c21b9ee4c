package lists

import (
	"maps"
	"time"

	"ringkv/hashring/protocol/wire"
)

// A node stores the latest version of each of its keys. Its clock has only a rate, since no rule uses its time.
type node struct {
	w      *world
	rate   float64
	isDead bool

	stored  map[int]int
	arrived time.Duration // when it last stored a record

	hold     *hold
	turnEnds time.Duration

	longestWait, heldFor time.Duration
}

type hold struct {
	began   time.Duration
	holders map[int]bool
	waiting []func()
}

// An answer is a node's part of one pass.
type answer struct {
	stored map[int]int
	age    time.Duration
}

// measure returns how long a true time seems to the node, and lasting the true time for what seems so long.
func (n *node) measure(d time.Duration) time.Duration { return time.Duration(float64(d) * n.rate) }
func (n *node) lasting(d time.Duration) time.Duration { return time.Duration(float64(d) / n.rate) }

// write is store for a client's write, which waits for a hold.
func (n *node) write(key, version int, done func()) {
	if n.hold == nil {
		n.store(key, version, done)
		return
	}
	since := n.w.now
	n.hold.waiting = append(n.hold.waiting, func() {
		n.longestWait = max(n.longestWait, n.w.now-since)
		n.store(key, version, done)
	})
}

func (n *node) store(key, version int, done func()) {
	n.w.after(ms/2+n.w.upTo(ms), func() {
		if version > n.stored[key] && !n.isDead {
			n.stored[key], n.arrived = version, n.w.now
			n.w.noteStored(key)
		}
		done()
	})
}

func (n *node) list() answer {
	return answer{stored: maps.Clone(n.stored), age: n.measure(n.w.now - n.arrived)}
}

func (n *node) join(holder int, limit time.Duration) {
	if n.hold == nil && (n.w.now >= n.turnEnds || !n.w.has(writersTurn)) {
		h := &hold{began: n.w.now, holders: map[int]bool{}}
		n.hold = h
		if n.w.has(holdLimit) {
			n.w.after(n.lasting(min(limit, wire.MaxHold)), func() { n.end(h) })
		}
	}
	if n.hold != nil {
		n.hold.holders[holder] = true
	}
}

func (n *node) leave(holder int) {
	if h := n.hold; h != nil {
		delete(h.holders, holder)
		if len(h.holders) == 0 {
			n.end(h)
		}
	}
}

func (n *node) end(h *hold) {
	if n.hold != h {
		return
	}
	n.hold, n.turnEnds, n.heldFor = nil, 2*n.w.now-h.began, n.heldFor+n.w.now-h.began
	for _, resume := range h.waiting {
		resume()
	}
}
