package deletions

// A report is a node's response to a step of the deletion.
type report struct {
	promised, inSync epochs
	newest           int
	isSwept          bool
	records          [keys]record
}

func (n *node) report() report {
	return report{promised: n.promised, inSync: n.inSync, isSwept: n.isSwept, records: n.records}
}

func (g *gateway) isCovered(replies map[*node]report) bool {
	return covers(g.world, replies, func(r report) epochs { return r.promised })
}

func (g *gateway) dies() bool { return g.IntN(10) == 0 }

func (g *gateway) deleteFolder() {
	op := g.begin(request{kind: deleteFolder})
	reports := call(g, g.nodes, g.isCovered, func(n *node, reply func(report)) {
		r := n.report()
		r.newest = n.announce()
		reply(r)
	})
	newest := 0
	for _, r := range reports {
		newest = max(newest, r.newest)
	}
	version := g.stamp(newest)
	g.sleep(g.IntN(2) * g.IntN(patience))
	if reports == nil || g.dies() || g.verdicts[deletionID] != nil {
		op.hasNoEffect = true
		return
	}
	g.verdicts[deletionID] = &verdict{version: version}
	g.start(2*patience, (*gateway).keepFinishing)
	if g.dies() {
		return
	}
	g.end(op, state{})
	g.finish()
}

// keepFinishing is what the replicas of the decision do.
func (g *gateway) keepFinishing() {
	for try := 0; try < 6 && !g.verdicts[deletionID].isFinished; try++ {
		g.finish()
		g.sleep(patience)
	}
}

// finish tells the nodes of the commit, and ends the deletion if their tombstones are enough.
func (g *gateway) finish() {
	v := g.verdicts[deletionID]
	enough := g.isCovered
	if g.IntN(2) == 0 {
		enough = func(replies map[*node]report) bool { return len(replies) == len(g.nodes) }
	}
	reports := call(g, g.nodes, enough, func(n *node, reply func(report)) {
		n.commit(v.version)
		reply(n.report())
	})
	isOnAllNodes := len(reports) == len(g.nodes)
	for _, r := range reports {
		if !r.isSwept {
			return
		}
		isOnAllNodes = isOnAllNodes && r.promised == epochs{}
	}
	if reports == nil {
		return
	}
	if !isOnAllNodes && g.has(repairsBeforeEnd) && !g.repair(reports) {
		return
	}
	v.isFinished = true
	for _, n := range g.nodes {
		g.later(g.IntN(2)*g.IntN(10*patience), n.end)
	}
}

// repair takes a ballot on each key whose stored records differ.
func (g *gateway) repair(reports map[*node]report) (isDone bool) {
	for key := range lastInFolder + 1 {
		found := map[record]bool{}
		for _, set := range g.replicas[key] {
			for _, n := range set {
				if r, has := reports[n]; has {
					found[r.records[key]] = true
				}
			}
		}
		if len(found) == 1 {
			continue
		}
		if _, outcome := g.change(key, func(value int) int { return value }); outcome != succeeded {
			return false
		}
	}
	return true
}
