package snapshots

// This file is a node's part of a list.

// A snapshot has a node's records at one moment. A node keeps one for each list.
type snapshot struct {
	id, pass int
	records  [keys]record
}

// A cursor is a position in a node's feed, with the state of its slots at that time. The zero cursor is in no feed.
type cursor struct {
	feedID, position int
	holds            [slots]hold
}

// A report is a node's response to a pass.
type report struct {
	snapshotID int
	cursor     cursor
	changed    [slots]bool
	unsettled  [slots]bool
	// versions stands for the digests of the slots.
	versions [keys]int
}

// answerPass replaces the snapshot of a list, and says what has changed since a cursor. Anything may happen between its steps.
func (n *node) answerPass(list, pass int, from cursor, respond func(report)) {
	if earlier := n.snapshots[list]; earlier != nil && earlier.pass > pass {
		return
	}
	if !n.w.has(holdIsChange) {
		from.holds = n.holds
	}
	var r report
	s := &snapshot{id: n.w.newID(), pass: pass}
	takeSnapshot := func() {
		s.records = n.records
		n.snapshots[list] = s
	}
	readFeed := func() { r.cursor, r.changed = n.changesSince(from) }
	first, second := takeSnapshot, readFeed
	if !n.w.has(feedAfterSnapshot) {
		first, second = second, first
	}
	first()
	n.step(n.w.delay(8), func() {
		second()
		n.step(n.w.delay(8), func() {
			r.snapshotID = s.id
			for key, rec := range n.judged(s) {
				r.versions[key] = rec.version
				isPending := rec.pending != 0 && n.w.has(pendingIsUnsettled)
				isBlocked := rec.ballot > rec.version && n.w.has(intentIsUnsettled)
				if isPending || isBlocked || rec.isDamaged {
					r.unsettled[slotOf(key)] = true
				}
			}
			n.w.logf("node %d answers pass %d of list %d: %+v", n.id, pass, list, r)
			respond(r)
		})
	})
}

func (n *node) changesSince(from cursor) (next cursor, changed [slots]bool) {
	next = cursor{n.feedID, len(n.feed), n.holds}
	isLost := from.feedID != n.feedID
	for slot := range slots {
		changed[slot] = from.holds[slot] != n.holds[slot]
		if isLost && (from.feedID == 0 || n.w.has(lostFeedIsChange)) {
			changed[slot] = true
		}
	}
	if !isLost {
		for _, key := range n.feed[from.position:] {
			changed[slotOf(key)] = true
		}
	}
	if n.w.has(feedNamesBatch) {
		for _, key := range n.storing {
			changed[slotOf(key)] = true
		}
	}
	return next, changed
}

// judged returns the records of a snapshot without the ballots that reads may pass, as far as the node's memory knows now. A
// damaged record shows neither its version nor its ballot.
func (n *node) judged(s *snapshot) [keys]record {
	records := s.records
	for key, r := range records {
		if r.isDamaged {
			records[key] = record{isDamaged: true}
		} else if r.version != 0 && n.counts(key, r) {
			records[key].ballot = 0
		}
	}
	return records
}

// readSnapshot returns the records of a snapshot, or nil if the node has lost or replaced that.
func (n *node) readSnapshot(list, pass, id int) *[keys]record {
	s := n.snapshots[list]
	if s == nil || s.pass != pass || (s.id != id && n.w.has(snapshotHasID)) {
		return nil
	}
	return new(n.judged(s))
}
