package snapshots

// This file has what happens to nodes without a client: anti-entropy, a slot that moves, and faults.

// copyKey sends one node's record of a key to another, which takes it if isWanted then.
func (g *gateway) copyKey(key int, from, to *node, isWanted func() bool) {
	copied := from.records[key]
	if from.isDown || copied.isDamaged {
		return
	}
	g.send(to, func() {
		to.enqueue(item{key, func(own record) record {
			if !isWanted() {
				return own
			}
			return withCopy(own, copied)
		}, func() {}})
	})
}

func (g *gateway) runAntiEntropy() {
	for range 6 {
		key := g.IntN(keys)
		epoch, set := g.latestSet(key)
		pair := g.members(set)
		if pair[0].isServing(key, epoch) {
			g.copyKey(key, pair[0], pair[1], func() bool { return pair[1].isServing(key, epoch) })
		}
		g.sleep(g.IntN(timeout))
	}
}

// movingSlot is the slot that may get a second epoch. It has two keys.
const movingSlot = 0

var movingKeys = []int{movingSlot, movingSlot + slots}

// move replaces one or two replicas of movingSlot. The new ones prefill it, which fences off nothing, before their handoff.
func (g *gateway) move() {
	old := g.replicas[movingSlot][0]
	next := old
	joining := g.members(g.allNodes() &^ old)
	for i, leaving := range g.members(old)[:1+g.IntN(len(joining))] {
		next ^= leaving.bit() | joining[i].bit()
	}
	for _, key := range movingKeys {
		source := g.members(old)[0]
		for _, n := range g.members(next &^ old) {
			g.copyKey(key, source, n, func() bool { return n.serves[key] == 0 })
		}
	}
	g.postpone(anyKey, g.IntN(length), g.resume)
	g.suspend()
	g.beginEpoch(next)
}

func (g *gateway) beginEpoch(next nodeSet) {
	g.logf("slot %d moves to the nodes %05b", movingSlot, next)
	g.replicas[movingSlot] = append(g.replicas[movingSlot], next)
	for _, n := range g.members(next) {
		g.start(g.delay(3), func(g *gateway) { g.catchUp(n) })
	}
}

// changeHold has the committer change the state of movingSlot, which no feed names.
func (n *node) changeHold(change func(*hold), done func()) {
	n.enqueue(item{movingKeys[0], func(own record) record {
		change(&n.holds[movingSlot])
		return own
	}, done})
}

func promise(h *hold) { h.promised = 1 }

// catchUp is the handoff of one replica. That serves each key as soon as it has it, and is in sync later.
func (g *gateway) catchUp(n *node) {
	g.cutOff = 0
	g.stalls = 32
	for _, key := range movingKeys {
		for try := 0; n.serves[key] == 0; try++ {
			if try == 8 {
				return
			}
			g.fetchKey(n, key)
		}
	}
	if !g.isCalm && g.oneIn(2) {
		g.sleep(g.IntN(length))
	}
	if !n.isDown {
		n.changeHold(func(h *hold) { *h = hold{1, 1, true} }, g.dropIfMoved)
	}
}

func (g *gateway) fetchKey(n *node, key int) {
	if !n.isDown {
		n.changeHold(promise, func() {})
	}
	found := call(g, g.replicas[movingSlot][0], quorum, func(from *node, respond func(record)) {
		from.changeHold(promise, func() {
			if from.holds[movingSlot].isWhole && !from.records[key].isDamaged {
				respond(from.records[key])
			}
		})
	})
	if found == nil {
		return
	}
	call(g, n.bit(), 1, func(n *node, respond func(bool)) {
		n.changeHold(promise, func() {})
		n.enqueue(item{key, func(own record) record {
			for _, r := range found {
				own = withCopy(own, r)
				own.ballot = max(own.ballot, r.ballot)
			}
			return own
		}, func() {
			n.serves[key] = 1
			respond(true)
		}})
	})
}

// dropIfMoved has the former replicas remove the slot once all new ones are in sync. No feed names those records.
func (g *gateway) dropIfMoved() {
	old, next := g.replicas[movingSlot][0], g.replicas[movingSlot][1]
	for _, n := range g.members(next) {
		if !n.holds[movingSlot].isInSync(1) {
			return
		}
	}
	for _, n := range g.members(old &^ next) {
		g.send(n, func() {
			n.changeHold(func(h *hold) { *h = hold{1, 1, false} }, func() {
				for _, key := range movingKeys {
					n.records[key] = record{}
				}
			})
		})
	}
}

// crash takes a node down for a while.
func (n *node) crash(downtime int) {
	n.w.logf("node %d is down for %d", n.id, downtime)
	n.restart()
	n.isDown = true
	n.w.after(downtime, func() { n.isDown = false })
}

// overflowFeed ends the feed, as too many changes do.
func (n *node) overflowFeed() {
	n.feedID = n.w.newID()
	n.feed = nil
}

// damageNewest damages the newest record of a key on one replica.
func (w *world) damageNewest(key int) {
	_, set := w.latestSet(key)
	replicas := w.members(set)
	victim := replicas[0]
	for _, n := range replicas {
		if n.records[key].version > victim.records[key].version {
			victim = n
		}
	}
	w.logf("key %d is damaged on node %d", key, victim.id)
	victim.records[key].isDamaged = true
}
