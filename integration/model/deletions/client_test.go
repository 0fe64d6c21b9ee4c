package deletions

// An outcome says what has become of a write.
type outcome int

const (
	noEffect outcome = iota
	inDoubt
	succeeded
)

const tries = 4

func (g *gateway) latestSet(key int) (epoch int, set []*node) {
	epoch = len(g.replicas[key]) - 1
	return epoch, g.replicas[key][epoch]
}

// vote sends a prepare or a write. It returns the newest record, with the highest ballot, and whether a majority has agreed.
func (g *gateway) vote(key, epoch int, ask func(*node) vote) (newest record, isGranted bool) {
	votes := call(g, g.replicas[key][epoch], twoOf, func(n *node, reply func(vote)) {
		n.serve(key, epoch, func() { reply(ask(n)) })
	})
	isGranted = votes != nil
	ballot := 0
	for _, v := range votes {
		isGranted = isGranted && v.isGranted
		ballot = max(ballot, v.ballot, v.version)
		if v.version > newest.version {
			newest = v.record
		}
	}
	newest.ballot = ballot
	return newest, isGranted
}

func (g *gateway) accept(key, epoch int, r record) bool {
	_, isGranted := g.vote(key, epoch, func(n *node) vote { return n.write(key, r) })
	return isGranted
}

// valueOf resolves a pending record.
func (g *gateway) valueOf(r record) int {
	if r.pending != 0 {
		if v := g.resolve(r.pending); v.version != 0 {
			return v.value
		}
	}
	return r.value
}

// change runs ballots on a key, and returns the value that the last one has found.
func (g *gateway) change(key int, next func(value int) int) (found int, _ outcome) {
	above := 0
	for range tries {
		epoch, _ := g.latestSet(key)
		ballot := g.stamp(above)
		held, isPromised := g.vote(key, epoch, func(n *node) vote { return n.prepare(key, ballot) })
		above = max(above, held.ballot)
		if !isPromised {
			continue
		}
		found = g.valueOf(held)
		if g.IntN(4) == 0 {
			g.sleep(g.IntN(6 * patience))
		}
		if g.accept(key, epoch, record{version: ballot, value: next(found)}) {
			return found, succeeded
		}
		if next(found) != found {
			return found, inDoubt
		}
	}
	return 0, noEffect
}

// isSettled reports whether two replicas' records are the key's state without a ballot.
func isSettled(a, b record) bool {
	return a.version == b.version && a.pending == 0 && a.ballot <= a.version && b.ballot <= b.version
}

// query returns the records of a majority, or nil.
func (g *gateway) query(key int) (found []record) {
	epoch, set := g.latestSet(key)
	replies := call(g, set, twoOf, func(n *node, reply func(record)) {
		n.serve(key, epoch, func() { reply(n.view(key)) })
	})
	for _, n := range set {
		if r, has := replies[n]; has {
			found = append(found, r)
		}
	}
	return found
}

func (g *gateway) read(key int) (value int, _ outcome) {
	if found := g.query(key); found != nil && isSettled(found[0], found[1]) {
		return found[0].value, succeeded
	}
	return g.change(key, func(value int) int { return value })
}

func (g *gateway) get(key int) {
	op := g.begin(request{kind: get, key: key})
	value, result := g.read(key)
	g.endWith(op, result, state{value})
}

func (g *gateway) put(key int) {
	op := g.begin(request{kind: put, key: key, value: g.stamp(0)})
	found := g.query(key)
	if found == nil {
		op.hasNoEffect = true
		return
	}
	version := g.stamp(max(found[0].version, found[0].ballot, found[1].version, found[1].ballot))
	if g.IntN(4) == 0 {
		g.sleep(g.IntN(10 * patience))
	}
	epoch, _ := g.latestSet(key)
	if g.accept(key, epoch, record{version: version, value: op.value}) {
		g.end(op, state{})
	}
}

// compareAndSet stores a value if the key still has its first one.
func (g *gateway) compareAndSet(key int) {
	op := g.begin(request{kind: compareAndSet, key: key, value: g.stamp(0)})
	found, result := g.change(key, func(value int) int {
		if value == initial[key] {
			return op.value
		}
		return value
	})
	g.endWith(op, result, state{found})
}

// transact writes one value to a key of the folder and to another key, and reads both.
func (g *gateway) transact(key, other int) {
	op := g.begin(request{kind: transact, key: key, other: other, value: g.stamp(0)})
	op.hasNoEffect = true
	ballot := g.stamp(0)
	var epoch epochs
	var old state
	for i, k := range []int{key, other} {
		epoch[k], _ = g.latestSet(k)
		held, isPromised := g.vote(k, epoch[k], func(n *node) vote { return n.prepare(k, ballot) })
		if !isPromised {
			return
		}
		old[i] = g.valueOf(held)
	}
	for i, k := range []int{key, other} {
		if !g.accept(k, epoch[k], record{version: ballot, value: old[i], pending: ballot}) {
			return
		}
	}
	g.sleep(g.IntN(2 * patience))
	if g.verdicts[ballot] == nil { // the pending records stay, as if the gateway died now
		g.verdicts[ballot] = &verdict{version: ballot, value: op.value}
		op.hasNoEffect = false
		g.end(op, old)
	}
}

// list takes a snapshot on the nodes, proves that all were current at one moment, and then reads the keys from them.
func (g *gateway) list() {
	op := g.begin(request{kind: list})
	op.hasNoEffect = true
	for range tries {
		snapshots := call(g, g.nodes,
			func(replies map[*node]snapshot) bool {
				return covers(g.world, replies, func(s snapshot) epochs { return s.promised })
			},
			func(n *node, reply func(snapshot)) { n.afterVerdict(func() { reply(n.snapshot()) }) })
		if snapshots == nil || !g.areCurrent(snapshots) {
			continue
		}
		if found, ok := g.readSnapshots(snapshots); ok {
			op.hasNoEffect = false
			g.end(op, found)
			return
		}
	}
}

func (g *gateway) areCurrent(snapshots map[*node]snapshot) bool {
	var asked []*node
	for _, n := range g.nodes {
		if _, has := snapshots[n]; has {
			asked = append(asked, n)
		}
	}
	hasAll := func(replies map[*node]bool) bool { return len(replies) == len(asked) }
	return call(g, asked, hasAll, func(n *node, reply func(bool)) {
		n.afterVerdict(func() {
			if n.changes == snapshots[n].changes {
				reply(true)
			}
		})
	}) != nil
}

// readSnapshots fails if no majority agrees on some key. It then settles that key.
func (g *gateway) readSnapshots(snapshots map[*node]snapshot) (found state, ok bool) {
	ok = true
	for key := range lastInFolder + 1 {
		g.sleep(g.IntN(patience / 4))
		epoch, set := g.latestSet(key)
		var held []record
		for _, n := range set {
			if s, has := snapshots[n]; has && s.promised[key] == epoch && s.inSync[key] == epoch {
				held = append(held, n.readSnapshot(s, key))
			}
		}
		if len(held) >= 2 && isSettled(held[0], held[1]) {
			found[key] = held[0].value
			continue
		}
		g.change(key, func(value int) int { return value })
		ok = false
	}
	return found, ok
}

// readPast reads both quiet keys as of the gateway's present time, one page for each.
func (g *gateway) readPast() {
	at := g.stamp(0)
	a, hasA := g.pastOf(quietA, at)
	g.sleep(g.IntN(2 * patience))
	b, hasB := g.pastOf(quietB, at)
	g.sawPart = g.sawPart || (hasA && hasB && a != b)
}

func (g *gateway) pastOf(key, at int) (value int, ok bool) {
	ask := func(isTold bool) map[*node]past {
		epoch, set := g.latestSet(key)
		isEnough := func(replies map[*node]past) bool { return countIn(set, replies) >= 2 }
		return call(g, set, isEnough, func(n *node, reply func(past)) {
			n.ceiling = max(n.ceiling, at)
			if isTold && n.phase == unknown {
				n.lookUpVerdict()
			}
			n.serve(key, epoch, func() { reply(n.recordAt(key, at)) })
		})
	}
	replies := ask(false)
	for _, p := range replies {
		if p.hasDeletion && g.has(historyAsksAgain) {
			replies = ask(true)
			break
		}
	}
	var newest record
	for _, p := range replies {
		if p.version > newest.version {
			newest = p.record
		}
	}
	return newest.value, replies != nil
}

// work sends some random requests, half of which are of the history's favorite kind.
func (g *gateway) work(favorite int) {
	for range 4 {
		key := stored + g.IntN(2)
		switch []int{favorite, g.IntN(10)}[g.IntN(2)] {
		case 0, 1:
			g.get(g.IntN(keys))
		case 2, 3:
			g.put(key)
			g.get(key)
		case 4, 5:
			g.compareAndSet(key)
		case 6:
			g.transact(key, []int{outside, stored + fresh - key}[g.IntN(2)])
		case 7, 8:
			g.list()
		default:
			g.readPast()
		}
		g.sleep(g.IntN(2) * g.IntN(2*patience))
	}
}
