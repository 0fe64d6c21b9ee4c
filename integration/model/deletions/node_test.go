package deletions

import "slices"

// A record is what a node holds of a key. Its value is 0 for a tombstone.
type record struct {
	version, value int
	ballot         int
	// pending is the transaction whose decision says whether value has been replaced. It is 0 for none.
	pending int
}

// deletionID is the ID of the one deletion in world.verdicts.
const deletionID = -1

// A phase says what a node knows of the deletion.
type phase int

const (
	unknown phase = iota
	announced
	committed
)

// A node is a replica. All but its snapshots and waiting requests is on disk.
type node struct {
	w *world

	records          [keys]record
	history          [keys][]record
	promised, inSync epochs
	// floor is a version up to which the node rejects all writes and ballots.
	floor int
	// ceiling is the latest time that a history query has asked for.
	ceiling int

	phase phase
	// deletedAt is the version of the committed deletion, or 0.
	deletedAt int
	isSwept   bool
	waiting   []func()
	// changes counts what a snapshot would miss.
	changes int
}

func (n *node) store(key int, r record) {
	n.records[key] = r
	n.history[key] = append(n.history[key], r)
}

// viewAt returns what a record stands for under a deletion of some version.
func (n *node) viewAt(deletedAt, key int, r record) record {
	isMissing := r.version == 0 && !n.w.has(coversMissingKeys)
	if key > lastInFolder || r.version >= deletedAt || isMissing {
		return r
	}
	return record{version: deletedAt, ballot: r.ballot}
}

func (n *node) view(key int) record { return n.viewAt(n.deletedAt, key, n.records[key]) }

// writeTombstone stores the view of a key. A sweep does that only for the keys that have a value, or may have.
func (n *node) writeTombstone(key int) {
	if r := n.view(key); r != n.records[key] {
		n.store(key, r)
	}
}

func (n *node) sweepKey(key int) {
	if r := n.records[key]; r.value != 0 || r.pending != 0 {
		n.writeTombstone(key)
	}
}

// afterVerdict runs a request once the deletion isn't undecided here.
func (n *node) afterVerdict(do func()) {
	if n.phase == announced && n.w.has(awaitsVerdict) {
		n.waiting = append(n.waiting, func() { n.afterVerdict(do) })
		return
	}
	do()
}

// serve runs a request for a key, unless it is of another epoch.
func (n *node) serve(key, epoch int, do func()) {
	inEpoch := func() {
		if n.promised[key] == epoch && n.inSync[key] == epoch {
			do()
		}
	}
	if key > lastInFolder {
		inEpoch()
	} else {
		n.afterVerdict(inEpoch)
	}
}

// A vote is the response to a prepare or a write. Its record says what a later version has to exceed.
type vote struct {
	record
	isGranted bool
}

func (n *node) refuses(key, version int) bool {
	r := n.records[key]
	return version <= r.version || version < r.ballot || version <= n.floor
}

func (n *node) refusal(key int) vote {
	r := n.records[key]
	return vote{ballot: max(r.version, r.ballot, n.floor)}
}

func (n *node) prepare(key, ballot int) vote {
	n.writeTombstone(key)
	if n.refuses(key, ballot) {
		return n.refusal(key)
	}
	n.records[key].ballot = ballot
	n.changes++
	return vote{n.records[key], true}
}

func (n *node) write(key int, r record) vote {
	n.writeTombstone(key)
	if n.refuses(key, r.version) {
		return n.refusal(key)
	}
	n.store(key, r)
	n.changes++
	return vote{r, true}
}

// announce returns the version that the deletion has to exceed.
func (n *node) announce() (newest int) {
	if n.phase == unknown {
		n.phase = announced
		n.w.later(n.w.IntN(8*patience), n.lookUpVerdict)
	}
	for _, r := range n.records[:lastInFolder+1] {
		newest = max(newest, r.version)
		if n.w.has(aboveBallots) {
			newest = max(newest, r.ballot)
		}
	}
	if n.w.has(aboveCeiling) {
		newest = max(newest, n.ceiling)
	}
	return newest
}

func (n *node) lookUpVerdict() {
	if v := n.w.resolve(deletionID); v.version == 0 || v.isFinished {
		n.end()
	} else {
		n.commit(v.version)
	}
}

func (n *node) commit(version int) {
	if n.phase == committed {
		return
	}
	n.phase, n.deletedAt, n.isSwept = committed, version, false
	n.changes++
	n.release()
	n.sweepFrom(0)
}

func (n *node) sweepFrom(key int) {
	n.w.later(n.w.IntN(patience), func() {
		switch {
		case n.phase != committed:
		case key > lastInFolder:
			n.isSwept = true
		default:
			n.sweepKey(key)
			n.sweepFrom(key + 1)
		}
	})
}

// end forgets a deletion that is aborted or finished.
func (n *node) end() {
	if n.phase == committed && !n.isSwept {
		n.w.later(patience, n.end)
		return
	}
	if n.w.has(leavesFloor) {
		n.floor = max(n.floor, n.deletedAt)
	}
	n.phase, n.deletedAt = unknown, 0
	n.release()
}

func (n *node) release() {
	for _, do := range n.waiting {
		n.w.later(0, do)
	}
	n.waiting = nil
}

func (n *node) restart() {
	n.waiting = nil
	n.changes++
	if !n.w.has(isDurable) {
		n.phase, n.deletedAt = unknown, 0
	}
}

// A handoff is what an old replica tells a new one.
type handoff struct {
	record
	history      []record
	fence        int
	ceiling      int
	hasAnnounced bool
}

func (n *node) handOver(key int) handoff {
	n.promised[key] = 1
	n.changes++
	fence := n.floor
	if n.w.has(leavesFloor) {
		fence = max(fence, n.deletedAt)
	}
	return handoff{n.records[key], slices.Clone(n.history[key]), fence, n.ceiling, n.phase != unknown}
}

func (n *node) takeOver(key int, pages map[*node]handoff) {
	for _, from := range n.w.nodes {
		page, has := pages[from]
		if !has {
			continue
		}
		if page.hasAnnounced && n.w.has(movesWithSlot) {
			n.announce()
		}
		ballot := max(n.records[key].ballot, page.ballot)
		if page.version > n.records[key].version {
			n.records[key] = page.record
		}
		n.records[key].ballot = ballot
		n.history[key] = append(n.history[key], page.history...)
		n.floor = max(n.floor, page.fence)
		n.ceiling = max(n.ceiling, page.ceiling)
	}
	n.sweepKey(key)
	n.inSync[key] = 1
	n.changes++
}

// A snapshot is what a node holds at one moment.
type snapshot struct {
	records          [keys]record
	deletedAt        int
	changes          int
	promised, inSync epochs
}

func (n *node) snapshot() snapshot {
	return snapshot{n.records, n.deletedAt, n.changes, n.promised, n.inSync}
}

// readSnapshot returns a key of a snapshot, at any time after that was taken.
func (n *node) readSnapshot(s snapshot, key int) record {
	if !n.w.has(snapshotKeepsView) {
		s.deletedAt = n.deletedAt
	}
	return n.viewAt(s.deletedAt, key, s.records[key])
}

// A past is the response to a history query.
type past struct {
	record
	hasDeletion bool
}

// recordAt returns the record that a key had at a version.
func (n *node) recordAt(key, at int) past {
	if n.w.has(historySweeps) {
		n.sweepKey(key)
	}
	p := past{hasDeletion: n.phase == committed}
	for _, r := range n.history[key] {
		if r.version <= at && r.version > p.version {
			p.record = r
		}
	}
	return p
}
