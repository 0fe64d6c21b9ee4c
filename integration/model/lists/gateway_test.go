package lists

import (
	"slices"
	"time"

	"ringkv/hashring/protocol/wire"
)

// A gateway is one client, with a clock of its own.
type gateway struct {
	*world
	skew            time.Duration
	suspend, resume func()
	hasFrozen       bool
	stalls          time.Duration // the longest further delay of its requests
	// arrivesAt has the arrival of the last message at each node, which no later one overtakes.
	arrivesAt map[*node]time.Duration
}

func (g *gateway) sleep(d time.Duration) {
	g.after(d, g.resume)
	g.suspend()
}

// mayFreeze stops the gateway once in a history, with a chance of one in n.
func (g *gateway) mayFreeze(n int) {
	if !g.hasFrozen && g.IntN(n) == 0 {
		g.hasFrozen = true
		g.sleep(freezeTime)
	}
}

// send has a node do something, unless it is dead by then.
func (g *gateway) send(n *node, do func()) {
	if g.arrivesAt == nil {
		g.arrivesAt = map[*node]time.Duration{}
	}
	g.arrivesAt[n] = max(g.arrivesAt[n], g.now+g.hop()+g.upTo(g.stalls+1))
	g.after(g.arrivesAt[n]-g.now, func() {
		if !n.isDead {
			do()
		}
	})
}

// call sends a request to some nodes, and returns the first so many replies.
func call[R any](g *gateway, nodes []*node, need int, handle func(n *node, reply func(R))) map[*node]R {
	replies := map[*node]R{}
	for _, n := range nodes {
		g.send(n, func() {
			handle(n, func(r R) {
				g.after(g.hop(), func() {
					if len(replies) == need || n.isDead {
						return
					}
					replies[n] = r
					if len(replies) == need {
						g.resume()
					}
				})
			})
		})
	}
	g.suspend()
	return replies
}

func (g *gateway) write(key int, deleted bool) {
	version := len(g.writes[key])
	g.writes[key] = append(g.writes[key], write{deleted: deleted, stamp: g.now + g.skew, chosen: never})
	call(g, g.replicas[key], 2, func(n *node, reply func(bool)) { n.write(key, version, func() { reply(true) }) })
}

// writeAgainAndAgain writes three keys while anybody lists, but not all through a freeze.
func (g *gateway) writeAgainAndAgain(first int) {
	for n := 0; g.listing > 0 && (g.scene == busy || g.now < 2*length); n++ {
		if g.scene != calm {
			g.write(first+g.IntN(3), g.IntN(3) > 0)
			continue
		}
		// A key is renamed, so the folder is never empty.
		g.write(first+(n+1)%3, false)
		g.write(first+n%3, true)
		if g.IntN(4) == 0 {
			g.sleep(g.upTo(5 * ms))
		}
	}
}

func (g *gateway) holdAgainAndAgain() {
	for ; g.now < 4*length; g.sleep(ms) {
		for _, n := range g.nodes {
			g.send(n, func() { n.join(0, time.Hour) })
		}
	}
}

// get is the linearizable read of one key, whose repair passes a hold.
func (g *gateway) get(key int) (version int) {
	agree := true
	for _, v := range call(g, g.replicas[key], 2, func(n *node, reply func(int)) { reply(n.stored[key]) }) {
		agree, version = agree && v == g.leastStored(key), max(version, v)
	}
	if !agree {
		call(g, g.replicas[key], 2, func(n *node, reply func(bool)) { n.store(key, version, func() { reply(true) }) })
	}
	return version
}

// leastStored returns a version that all replicas have reached. A read that finds only that needs no repair.
func (g *gateway) leastStored(key int) int {
	a, b, c := g.replicas[key][0], g.replicas[key][1], g.replicas[key][2]
	return min(a.stored[key], b.stored[key], c.stored[key])
}

// A pass is one read of all keys.
type pass struct {
	versions []int
	hasNew   bool
}

// readPass asks for a hold unless holder is 0.
func (g *gateway) readPass(holder int, limit time.Duration) (p pass) {
	began := g.now
	answers := call(g, g.nodes, len(g.nodes)-1, func(n *node, reply func(answer)) {
		if holder != 0 {
			n.join(holder, limit)
		}
		reply(n.list())
	})
	elapsed := (g.now - began) * 9 / 8
	for _, a := range answers {
		p.hasNew = p.hasNew || (a.age <= elapsed && g.has(arrivalTimes))
	}
	for key, replicas := range g.replicas {
		var held []int
		for _, n := range replicas {
			if a, has := answers[n]; has {
				held = append(held, a.stored[key])
			}
		}
		slices.Sort(held)
		version := held[len(held)-1]
		if version != held[len(held)-2] {
			version, p.hasNew = g.get(key), p.hasNew || g.has(disputedIsNew)
		}
		p.hasNew = p.hasNew || (!g.has(arrivalTimes) && g.writes[key][version].stamp >= began+g.skew)
		p.versions = append(p.versions, version)
	}
	return p
}

func (g *gateway) isSame(a, b []int) bool {
	for key := range a {
		bothDeleted := g.writes[key][a[key]].deleted && g.writes[key][b[key]].deleted
		if a[key] != b[key] && (g.has(tombstones) || !bothDeleted) {
			return false
		}
	}
	return true
}

// list returns nil if no pass is quiet in time.
func (g *gateway) list() []int {
	var last []int
	var holder int
	var limit, heldUntil time.Duration
	release := func() {
		if id := holder; id != 0 {
			for _, n := range g.nodes {
				g.send(n, func() { n.leave(id) })
			}
		}
		holder = 0
	}
	defer release()
	for passes, began := 1, g.now; passes <= 8 || g.now-began < 6*time.Second; passes++ {
		p := g.readPass(holder, heldUntil-g.now)
		if g.scene == frozen && holder != 0 {
			g.mayFreeze(4)
		}
		switch {
		case !p.hasNew || (last != nil && g.isSame(last, p.versions)) || !g.has(repeatPasses):
			return p.versions
		case passes >= 3 && g.now >= heldUntil && g.has(holdWrites):
			release()
			limit = min(max(2*limit, 50*ms), wire.MaxHold)
			holder, heldUntil = 1+g.IntN(1<<30), g.now+limit
		}
		last = p.versions
	}
	return nil
}

func (g *gateway) listAgainAndAgain() {
	defer func() { g.listing-- }()
	if g.scene == calm {
		g.stalls = g.upTo(15 * ms)
	}
	for g.now < length {
		began := g.now
		if versions := g.list(); versions != nil {
			g.views = append(g.views, view{began, g.now, versions})
		} else if !g.hasFrozen {
			g.fail("the list that began at %v has failed", began)
		}
		g.sleep(g.upTo(2 * ms))
	}
}
