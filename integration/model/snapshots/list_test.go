package snapshots

// This file is the gateway's part of a list.

import "slices"

const maxPasses = 10

// A listing is one list.
type listing struct {
	*gateway
	id      int
	cursors [maxNodes]cursor
	// overlay has what reads of disputed keys have returned. It outlasts passes that aren't quiet.
	overlay map[int]record

	// These belong to the present pass.
	pass    int
	reports *responses[report]
	plans   [slots]plan
}

// A plan says from where a quiet pass takes a slot.
type plan struct {
	nodes nodeSet
	// sets are the replica sets that may have acted. There are two while the slot moves.
	sets []nodeSet
	// isAgreed says that any one of the nodes may send the slot. Otherwise their records are merged.
	isAgreed bool
}

// spans reports whether some nodes include a quorum of each replica set.
func (p plan) spans(nodes nodeSet) bool {
	for _, set := range p.sets {
		if (set & nodes).size() < quorum {
			return false
		}
	}
	return true
}

// list reports whether the list has succeeded.
func (g *gateway) list() bool {
	op := g.begin("list")
	l := &listing{gateway: g, id: g.newID(), overlay: map[int]record{}}
	for l.pass = 1; l.pass <= maxPasses; l.pass++ {
		if !l.runPass() {
			if !g.has(readReachesVersions) { // without that rule, a read is good only while the passes are quiet
				clear(l.overlay)
			}
			continue
		}
		disputed, ok := l.findDisputed()
		if !ok || !l.settle(disputed) {
			continue
		}
		op.read, ok = l.result(disputed)
		if ok {
			g.reached.note(listsEnded)
			g.end(op)
		}
		return ok
	}
	return false
}

// runPass asks all nodes, and reports whether the pass is quiet.
func (l *listing) runPass() bool {
	l.logf("list %d begins pass %d", l.id, l.pass)
	if l.script.beforePass != nil {
		l.script.beforePass(l.pass)
	}
	pass, cursors := l.pass, l.cursors
	if pass > 1 && l.oneIn(6) {
		l.after(l.IntN(timeout/10), func() { l.provoke(anyKey) })
	}
	awaitsAll := l.isCalm || l.oneIn(3)
	isImpatient := l.oneIn(2)
	isEnough := func(got *responses[report]) bool {
		return !awaitsAll && (l.makePlans(got) || (isImpatient && got.from.size() >= len(l.nodes)-1))
	}
	l.reports = collect(l.gateway, l.allNodes(), isEnough, func(n *node, receive func(report)) {
		ask := func() {
			from := cursors[n.id]
			if !l.has(cursorFromBeforePass) {
				from = l.cursors[n.id]
			}
			l.after(l.lag(pass, n), func() {
				l.send(n, func() {
					n.answerPass(l.id, pass, from, func(r report) {
						l.after(l.delay(l.stalls), func() {
							l.cursors[n.id] = r.cursor
							receive(r)
						})
					})
				})
			})
		}
		l.after(l.lag(pass, n), ask)
		if !l.isCalm && l.oneIn(10) {
			l.after(l.delay(1), ask)
		}
	})
	return l.makePlans(l.reports)
}

// lag returns a further delay for the request of a pass. It applies twice: in the gateway, and on the network.
func (l *listing) lag(pass int, n *node) int {
	if l.script.lag != nil {
		return l.script.lag(pass, n)
	}
	if !l.slow.has(n) {
		return 0
	}
	return l.IntN(timeout / 2)
}

// makePlans reports whether the unchanged nodes cover every slot.
func (l *listing) makePlans(got *responses[report]) bool {
	for slot := range slots {
		var unchanged nodeSet
		for _, n := range l.nodes {
			if got.from.has(n) && (!got.of[n.id].changed[slot] || !l.has(changedDoesNotCount)) {
				unchanged |= n.bit()
			}
		}
		p, isCovered := l.survey(got, slot, unchanged)
		if !isCovered {
			return false
		}
		if senders := l.agreeing(got, slot, p); senders != 0 {
			p.nodes = senders
			p.isAgreed = true
		}
		if !l.has(changedIsNotUsed) {
			p.nodes |= got.from & p.sets[0] &^ unchanged
		}
		l.plans[slot] = p
	}
	return true
}

// survey is listmerge.Survey for one slot and some of the nodes that have answered.
func (l *listing) survey(got *responses[report], slot int, nodes nodeSet) (_ plan, isCovered bool) {
	having := func(wanted func(hold) bool) (found nodeSet) {
		for _, n := range l.nodes {
			if nodes.has(n) && wanted(got.of[n.id].cursor.holds[slot]) {
				found |= n.bit()
			}
		}
		return found
	}
	sets := l.replicas[slot]
	for epoch, set := range slices.Backward(sets) {
		inSync := set & having(func(h hold) bool { return h.isInSync(epoch) || !l.has(onlyInSyncAgree) })
		if inSync.size() >= quorum {
			return plan{nodes: inSync, sets: sets[epoch : epoch+1]}, true
		}
	}
	base := len(sets) - 1
	for base >= 0 && having(func(h hold) bool { return h.isWhole && h.since == base }) == 0 {
		base--
	}
	if base < 0 {
		return plan{}, false
	}
	for epoch := base; epoch < len(sets); epoch++ {
		if (sets[epoch] & having(func(h hold) bool { return h.since <= epoch })).size() < quorum {
			return plan{}, false
		}
	}
	return plan{nodes: nodes, sets: sets[base:]}, true
}

// agreeing returns a quorum of nodes that are in sync, and have the same digest of a slot and nothing unsettled, or 0.
func (l *listing) agreeing(got *responses[report], slot int, p plan) nodeSet {
	if len(p.sets) > 1 {
		return 0
	}
	byDigest := map[state]nodeSet{}
	for _, n := range l.nodes {
		r := &got.of[n.id]
		isInSync := r.cursor.holds[slot].isWhole && r.cursor.holds[slot].since == r.cursor.holds[slot].promised
		if !(p.nodes & p.sets[0]).has(n) || r.unsettled[slot] || (!isInSync && l.has(onlyInSyncAgree)) {
			continue
		}
		var digest state
		for key := slot; key < keys && l.has(digestsAgree); key += slots {
			digest[key] = r.versions[key]
		}
		byDigest[digest] |= n.bit()
	}
	for _, nodes := range byDigest {
		if nodes.size() >= quorum {
			return nodes
		}
	}
	return 0
}

// fetch returns the snapshots that some nodes still have. It doesn't wait for the others.
func (l *listing) fetch(nodes nodeSet) (got *responses[*[keys]record]) {
	pass, reports := l.pass, l.reports
	return collect(l.gateway, nodes, func(*responses[*[keys]record]) bool { return false }, func(n *node, receive func(*[keys]record)) {
		l.send(n, func() {
			if records := n.readSnapshot(l.id, pass, reports.of[n.id].snapshotID); records != nil {
				l.after(1, func() { receive(records) })
			}
		})
	})
}

// A dispute is a key on which no quorum of the snapshots agrees.
type dispute struct {
	key int
	// floor is the lowest version that a read has to return, so that nothing in the snapshots can replace its result.
	floor int
}

// findDisputed merges the slots that aren't agreed, as listmerge.Round.Keys does. It fails if the pass has to be repeated.
func (l *listing) findDisputed() (disputed []dispute, ok bool) {
	var nodes nodeSet
	for _, p := range l.plans {
		if !p.isAgreed {
			nodes |= p.nodes
		}
	}
	if nodes == 0 {
		return nil, true
	}
	got := l.fetch(nodes)
	if got.from != nodes {
		return nil, false
	}
	for key := range keys {
		p := l.plans[slotOf(key)]
		if p.isAgreed {
			continue
		}
		newest := l.newest(got, key, p.nodes)
		var readable, holders nodeSet
		ballot := 0
		for _, n := range l.members(p.nodes) {
			r := got.of[n.id][key]
			if r.isDamaged {
				continue
			}
			readable |= n.bit()
			ballot = max(ballot, r.ballot)
			if r.version == newest.version && r.ballot <= r.version {
				holders |= n.bit()
			}
		}
		if p.spans(holders) && newest.pending == 0 {
			continue
		}
		if !p.spans(readable) && l.has(damagedDoesNotCount) {
			return nil, false
		}
		d := dispute{key: key}
		if l.has(readReachesVersions) {
			d.floor = newest.version
			if l.has(readReachesBallots) {
				d.floor = max(d.floor, ballot)
			}
		}
		disputed = append(disputed, d)
	}
	return disputed, true
}

func (l *listing) newest(got *responses[*[keys]record], key int, nodes nodeSet) (newest record) {
	for _, n := range l.nodes {
		if (nodes & got.from).has(n) && got.of[n.id][key].version > newest.version {
			newest = got.of[n.id][key]
		}
	}
	return newest
}

// settle reports whether the overlay had each disputed key when the pass began. It reads those that it hadn't.
func (l *listing) settle(disputed []dispute) (isDone bool) {
	isDone = true
	for _, d := range disputed {
		if known, has := l.overlay[d.key]; has && known.version >= d.floor {
			continue
		}
		if l.script.beforeRead != nil {
			l.script.beforeRead(d.key)
		}
		r, ok := l.read(d.key, d.floor)
		l.provoke(d.key)
		l.sleep(l.IntN(timeout / 2))
		if ok {
			l.logf("list %d has read key %d: %+v", l.id, d.key, r)
			l.overlay[d.key] = r
		}
		isDone = isDone && ok && !l.has(passAfterReads)
	}
	return isDone
}

// result reads the keys from the snapshots, at any later time. It fails if too many nodes have lost theirs.
func (l *listing) result(disputed []dispute) (found assignment, ok bool) {
	l.sleep(l.delay(3))
	var nodes nodeSet
	for _, p := range l.plans {
		nodes |= p.nodes
	}
	got := l.fetch(nodes)
	for key := range keys {
		p := l.plans[slotOf(key)]
		left, lost := p.nodes&got.from, p.nodes&^got.from
		if left == 0 || (!p.isAgreed && lost.size() >= quorum && l.has(mergeLosesFew)) {
			return assignment{}, false
		}
		if p.isAgreed {
			left = l.members(left)[0].bit()
		}
		l.reached.noteSlot(p, lost)
		found.set(key, l.newest(got, key, left).value)
		if r, has := l.overlay[key]; has && !l.has(overlayOnlyForDisputed) {
			found.set(key, r.value)
		}
	}
	for _, d := range disputed {
		l.reached.note(overlaidKeys)
		if l.has(overlayReplaces) {
			found.set(d.key, l.overlay[d.key].value)
		}
	}
	return found, true
}
