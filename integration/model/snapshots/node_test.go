package snapshots

// A record is what a node stores of a key. Its version is 0 if the key has never been written there.
type record struct {
	version, value int
	ballot         int
	// pending is the value that the key has if the transaction with this record's version has committed, or 0.
	pending   int
	isDamaged bool
}

// A hold is wire.SlotHold: the epoch that a node has promised, and the one in which it was last in sync, if isWhole.
type hold struct {
	promised, since int
	isWhole         bool
}

func (h hold) isInSync(epoch int) bool { return h == hold{epoch, epoch, true} }

// An acceptance says that a version counted for reads when a ballot above it was promised, which was no intent.
type acceptance struct {
	version, epoch int
	isKnown        bool
}

// A node is a replica.
type node struct {
	w      *world
	id     int
	isDown bool
	// feedLag delays the feed behind each stored record.
	feedLag int

	records [keys]record
	holds   [slots]hold
	// serves has the epoch in which the node has caught up with each key.
	serves [keys]int

	memory
}

// memory is what a restart loses.
type memory struct {
	run      int // identifies the process
	queue    []item
	accepted [keys]acceptance

	feedID  int
	feed    []int // the keys that have been stored
	storing []int // the keys of the batch that has yet to be added to feed

	snapshots map[int]*snapshot // by list
}

// An item waits for the committer. decide returns the record to store, and done runs once that is durable.
type item struct {
	key    int
	decide func(own record) record
	done   func()
}

func (n *node) bit() nodeSet { return 1 << n.id }

func (n *node) restart() {
	n.memory = memory{run: n.w.newID(), feedID: n.w.newID(), snapshots: map[int]*snapshot{}}
}

// step runs do after half the delay of a message, unless the node restarts first.
func (n *node) step(delay int, do func()) {
	run := n.run
	n.w.after(delay/2, func() {
		if n.run == run {
			do()
		}
	})
}

func (n *node) enqueue(it item) {
	n.queue = append(n.queue, it)
	if len(n.queue) == 1 {
		n.commit()
	}
}

// commit stores the first item of the queue. Readers see its record before the feed has it.
func (n *node) commit() {
	it := n.queue[0]
	finish := func() {
		n.feed = append(n.feed, n.storing...)
		n.storing = nil
		it.done()
		n.queue = n.queue[1:]
		if len(n.queue) > 0 {
			n.commit()
		}
	}
	next := it.decide(n.records[it.key])
	if next == n.records[it.key] {
		finish()
		return
	}
	n.storing = []int{it.key}
	n.step(n.w.delay(16), func() {
		n.w.logf("node %d stores key %d: %+v", n.id, it.key, next)
		n.records[it.key] = next
		n.step(n.feedLag+n.w.delay(8), finish)
	})
}

func (n *node) isServing(key, epoch int) bool {
	return n.holds[slotOf(key)].promised == epoch && n.serves[key] == epoch && !n.records[key].isDamaged
}

// counts reports whether reads may use a record: it has no ballot above it, or one that they may pass.
func (n *node) counts(key int, r record) bool {
	return r.ballot <= r.version || n.accepted[key] == acceptance{r.version, n.holds[slotOf(key)].promised, true}
}

// A vote is the response to a read, a prepare or a write.
type vote struct {
	record
	from nodeSet
	isOK bool
}

func (n *node) read(key int) vote {
	return vote{n.records[key], n.bit(), n.counts(key, n.records[key])}
}

// vote has the committer judge a request. A node that doesn't serve the key in that epoch stays silent.
func (n *node) vote(key, epoch int, judge func(own record) (next record, isOK bool), respond func(vote)) {
	var v *vote
	n.enqueue(item{key, func(own record) record {
		if !n.isServing(key, epoch) {
			return own
		}
		next, isOK := judge(own)
		v = &vote{next, n.bit(), isOK}
		return next
	}, func() {
		if v != nil {
			respond(*v)
		}
	}})
}

func (n *node) prepare(key, epoch, ballot int, isIntent bool, respond func(vote)) {
	n.vote(key, epoch, func(own record) (record, bool) {
		if ballot <= own.version || ballot < own.ballot {
			return own, false
		}
		if isIntent {
			n.accepted[key] = acceptance{}
		} else if n.counts(key, own) {
			n.accepted[key] = acceptance{own.version, epoch, true}
		}
		own.ballot = ballot
		return own, true
	}, respond)
}

func (n *node) write(key, epoch int, r record, respond func(vote)) {
	n.vote(key, epoch, func(own record) (record, bool) {
		if r.version <= own.version || r.version < own.ballot {
			return own, r.version == own.version && n.counts(key, own)
		}
		r.ballot = own.ballot
		return r, true
	}, respond)
}

// withCopy returns own after the node has taken a record from another node, whatever it has promised.
func withCopy(own, copied record) record {
	if copied.version <= own.version {
		return own
	}
	copied.ballot = own.ballot
	return copied
}
