package snapshots

// This file has all requests but lists.

// A ballotResult sums up the votes of a quorum.
type ballotResult struct {
	newest record
	// highest is what a later version has to exceed.
	highest int
	// holders are the nodes that have newest, and whose vote was OK.
	holders nodeSet
	isOK    bool
}

func sumUp(votes []vote) ballotResult {
	sum := ballotResult{isOK: votes != nil}
	for _, v := range votes {
		sum.isOK = sum.isOK && v.isOK
		sum.highest = max(sum.highest, v.version, v.ballot)
		if v.version > sum.newest.version {
			sum.newest = v.record
			sum.holders = 0
		}
		if v.version == sum.newest.version && v.isOK {
			sum.holders |= v.from
		}
	}
	return sum
}

func (g *gateway) query(key, epoch int) []vote {
	return call(g, g.replicas[slotOf(key)][epoch], quorum, func(n *node, respond func(vote)) {
		if n.isServing(key, epoch) {
			respond(n.read(key))
		}
	})
}

func (g *gateway) prepare(key, epoch, ballot int, isIntent bool) ballotResult {
	return sumUp(call(g, g.replicas[slotOf(key)][epoch], quorum, func(n *node, respond func(vote)) {
		n.prepare(key, epoch, ballot, isIntent, respond)
	}))
}

// store reports whether a quorum has accepted a record. holders have done so already.
func (g *gateway) store(key, epoch int, r record, holders nodeSet) bool {
	return sumUp(call(g, g.replicas[slotOf(key)][epoch]&^holders, quorum-holders.size(), func(n *node, respond func(vote)) {
		n.write(key, epoch, r, respond)
	})).isOK
}

// valueOf returns the value that a record stands for. It aborts a transaction that is still undecided.
func (g *gateway) valueOf(r record) int {
	if r.pending == 0 {
		return r.value
	}
	if g.committed[r.version] {
		return r.pending
	}
	g.committed[r.version] = false
	return r.value
}

// read is Coordinator.get. Its result has at least the version floor, and is never pending.
func (g *gateway) read(key, floor int) (_ record, ok bool) {
	for range 3 {
		epoch, _ := g.latestSet(key)
		votes := g.query(key, epoch)
		if votes == nil {
			continue
		}
		found := sumUp(votes)
		needsBallot := !found.isOK || found.newest.pending != 0 || found.newest.version < floor
		if !needsBallot && (found.holders.size() >= quorum || g.store(key, epoch, found.newest, found.holders)) {
			return found.newest, true
		}
		ballot := g.stamp(max(found.highest, floor))
		promised := g.prepare(key, epoch, ballot, false)
		if !promised.isOK {
			continue
		}
		again := record{version: ballot, value: g.valueOf(promised.newest)}
		if g.store(key, epoch, again, 0) {
			return again, true
		}
	}
	return record{}, false
}

func (g *gateway) get(key int) {
	op := g.begin("get")
	if r, ok := g.read(key, 0); ok {
		op.read.set(key, r.value)
		g.end(op)
	}
}

// nextVersion returns a version above all that a quorum has of some keys, or 0.
func (g *gateway) nextVersion(written ...int) int {
	highest := 0
	for _, key := range written {
		epoch, _ := g.latestSet(key)
		votes := g.query(key, epoch)
		if votes == nil {
			return 0
		}
		highest = max(highest, sumUp(votes).highest)
	}
	return g.stamp(highest)
}

func (g *gateway) put(key int) {
	op := g.begin("put")
	r := record{version: g.nextVersion(key), value: g.newID()}
	if r.version == 0 {
		return
	}
	op.written.set(key, r.value)
	epoch, _ := g.latestSet(key)
	if g.store(key, epoch, r, 0) {
		g.end(op)
	}
}

// straggle sends a request to one replica now, and to a second one at any time in the history, or never.
func (g *gateway) straggle(key int, do func(n *node)) {
	_, set := g.latestSet(key)
	replicas := g.members(set)
	g.send(replicas[0], func() { do(replicas[0]) })
	if g.oneIn(5) {
		return
	}
	g.postpone(key, g.IntN(length), func() {
		if !replicas[1].isDown {
			do(replicas[1])
		}
	})
}

// putOnMinority is a put that stays on one replica for long.
func (g *gateway) putOnMinority(key int) {
	op := g.begin("put")
	r := record{version: g.nextVersion(key), value: g.newID()}
	if r.version == 0 {
		return
	}
	op.written.set(key, r.value)
	epoch, _ := g.latestSet(key)
	accepted := 0
	g.straggle(key, func(n *node) {
		n.write(key, epoch, r, func(v vote) {
			if v.isOK {
				accepted++
			}
			if accepted == quorum {
				g.end(op)
			}
		})
	})
}

// compareAndSet replaces the value that its ballot finds. Reads may pass that ballot.
func (g *gateway) compareAndSet(key int) {
	op := g.begin("compare-and-set")
	ballot := g.nextVersion(key)
	epoch, _ := g.latestSet(key)
	found := g.prepare(key, epoch, ballot, false)
	if !found.isOK {
		return
	}
	op.read.set(key, g.valueOf(found.newest))
	g.sleep(g.delay(2))
	r := record{version: ballot, value: g.newID()}
	op.written.set(key, r.value)
	if g.store(key, epoch, r, 0) {
		g.end(op)
	}
}

// putIntent is prepare for an intent, which may stay on one replica for long.
func (g *gateway) putIntent(key, epoch, ballot int) ballotResult {
	if g.oneIn(2) {
		return g.prepare(key, epoch, ballot, true)
	}
	var votes []vote
	isOver := false
	end := func() {
		if !isOver {
			isOver = true
			g.resume()
		}
	}
	g.straggle(key, func(n *node) {
		n.prepare(key, epoch, ballot, true, func(v vote) {
			votes = append(votes, v)
			if len(votes) == quorum {
				g.after(1, end)
			}
		})
	})
	g.after(length, end)
	g.suspend()
	if len(votes) < quorum {
		return ballotResult{}
	}
	return sumUp(votes)
}

// transact reads one key, and replaces the values of others. It takes effect at that read. For one written key, it is a
// fenced write, which needs no decision.
func (g *gateway) transact(checked int, written ...int) {
	op := g.begin("transaction")
	ballot, value := g.nextVersion(written...), g.newID()
	var epochs [keys]int
	for _, key := range written {
		epochs[key], _ = g.latestSet(key)
		found := g.putIntent(key, epochs[key], ballot)
		if !found.isOK {
			return
		}
		op.read.set(key, g.valueOf(found.newest))
	}
	r, ok := g.read(checked, 0)
	if !ok {
		return
	}
	op.read.set(checked, r.value)
	g.sleep(g.delay(1))
	if key := written[0]; len(written) == 1 {
		op.written.set(key, value)
		if g.store(key, epochs[key], record{version: ballot, value: value}, 0) {
			g.end(op)
		}
		return
	}
	for _, key := range written {
		if !g.store(key, epochs[key], record{version: ballot, value: op.read.values[key], pending: value}, 0) {
			return
		}
	}
	g.sleep(g.delay(2))
	if _, isAborted := g.committed[ballot]; isAborted {
		return
	}
	g.committed[ballot] = true
	for _, key := range written {
		op.written.set(key, value)
	}
	g.end(op)
	for _, key := range written[:g.IntN(len(written)+1)] { // the gateway may die
		g.store(key, epochs[key], record{version: ballot + 1, value: value}, 0)
	}
}

// work sends some random requests, half of which are of the history's favorite kind.
func (g *gateway) work(favorite int) {
	for range 3 {
		order := g.Perm(keys)
		switch []int{favorite, g.IntN(kindsOfWork)}[g.IntN(2)] {
		case 0:
			g.get(order[0])
		case 1:
			g.put(order[0])
		case 2:
			g.putOnMinority(order[0])
		case 3:
			g.compareAndSet(order[0])
		case 4:
			g.transact(order[0], order[1])
		default:
			g.transact(order[0], order[1], order[2])
		}
		g.sleep(g.IntN(2) * g.IntN(timeout))
	}
}

const kindsOfWork = 6
