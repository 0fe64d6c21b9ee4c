package transactions

import "ringkv/hashring/protocol/record"

// This file has the clients' requests, as gateway/handlers/consulkv and gateway/core/foldercache carry them out.

// A scene says what the clients of a history do. Each letter is a request, and a client draws each of its
// requests from its string. So a scene makes rare interleavings of a few kinds of request frequent.
//
//	t  transaction    x  delete-tree   r  get-tree   l  list     g  GET
//	p  PUT            d  DELETE        c  compare-and-set        e  expiry
//	s  Settle         f  Finish        k  collection of tombstones
type scene struct {
	name     string
	requests [clients]string
	length   [clients]int // requests of each client
	filled   int          // of four keys, how many have a value at first
	moves    int          // how often slots move on, in 32nds of the turns
	script   string       // if set, the requests of client 1 in their order, each followed by its key
}

var scenes = [...]scene{
	{"everything", [...]string{"ttx", "tpdcgrl", "pdcegrl", "sfkkg"}, [...]int{1, 2, 2, 3}, 2, 2, ""},
	{"transactions", [...]string{"t", "t", "tr", "g"}, [...]int{1, 1, 1, 2}, 3, 1, ""},
	{"plain writes", [...]string{"t", "ppdg", "pcg", "gge"}, [...]int{1, 3, 2, 2}, 3, 1, ""},
	{"upkeep", [...]string{"t", "fsg", "kkg", "kkdf"}, [...]int{1, 2, 3, 3}, 1, 1, ""},
	{"trees", [...]string{"xxt", "ppd", "pdk", "r"}, [...]int{1, 3, 3, 1}, 2, 0, ""},
	{"lists", [...]string{"xt", "l", "ppd", "gk"}, [...]int{1, 2, 2, 1}, 2, 1, ""},
	{"moves", [...]string{"t", "tcp", "gf", "gk"}, [...]int{1, 1, 2, 2}, 2, 12, ""},
	{"a key comes and goes", [...]string{"r", "", "r", "r"}, [...]int{1, 5, 1, 1}, 0, 0, "papbpbdaka"},
}

func (c *client) work() {
	w := c.w
	for i := range w.scene.length[c.id] {
		if w.oneIn(2) {
			c.frozenUntil = w.answered + w.intN(3)
			c.yield(struct{}{})
		}
		if choices := w.scene.requests[c.id]; choices != "" {
			c.request(choices[w.intN(len(choices))], w.intN(keys))
		} else {
			c.request(w.scene.script[2*i], int(w.scene.script[2*i+1]-'a'))
		}
		w.answered++
	}
}

// readAll ends a history.
func (c *client) readAll() {
	for key := range keys {
		c.request('g', key)
	}
}

func (c *client) request(kind byte, key int) {
	w := c.w
	defer func() {
		if p := recover(); p != nil && p != (gaveUp{}) {
			panic(p)
		}
	}()
	c.rounds, c.above, c.forgotten = maxRounds, [registers]record.Version{}, [keys]record.Version{}
	for i := range slots {
		if w.slots[i].epoch > 0 && w.oneIn(2) {
			c.epochs[i] = 1
		}
	}
	if w.log != nil {
		w.log("%4d client %d begins %c", w.now, c.id, kind)
		defer func() { w.log("%4d client %d ends %c", w.now, c.id, kind) }()
	}
	switch kind {
	case 't':
		c.transaction()
	case 'x':
		c.deleteTree(pick(w, allKeys, 0b011))
	case 'r':
		call := c.begin("get-tree")
		call.read = c.snapshot(0, pick(w, allKeys, allKeys, 0b011))
		c.end(call)
	case 'l':
		c.list()
	case 'g':
		call := c.begin("GET")
		call.read.set(key, c.read(key, record.Version{}).value)
		c.end(call)
	case 'p':
		c.put(key)
	case 'd':
		c.delete(key)
	case 'c':
		c.compareAndSet(key)
	case 'e':
		c.expire(key)
	case 's':
		if s := &w.stores[key][c.epochOf(key)][w.intN(replicas)]; s.pending != 0 {
			c.read(key, w.tries[s.pending-keys].id)
		}
	case 'f':
		if w.numTries > 0 {
			c.finish(&w.tries[w.intN(w.numTries)])
		}
	case 'k':
		c.collect()
	}
}

// begin records a call. Until its end, it may take effect as it is described, or not at all.
func (c *client) begin(name string) *call {
	w := c.w
	w.now++
	w.calls[w.numCalls] = call{name: name, start: w.now, end: never}
	w.numCalls++
	return &w.calls[w.numCalls-1]
}

func (c *client) end(call *call) {
	c.w.now++
	call.end = min(call.end, c.w.now) // a transaction has been answered before
}

func (c *client) put(key int) {
	call := c.begin("PUT")
	for askedFirst := c.w.oneIn(3); ; askedFirst = true {
		if askedFirst {
			c.query(key)
		}
		v := c.w.newValue()
		if call.written.set(key, v); c.write(key, v, askedFirst) {
			break
		}
	}
	c.end(call)
}

func (c *client) delete(key int) {
	call := c.begin("DELETE")
	f := c.query(key)
	if f.pending != 0 && c.w.without != deleteResolves {
		c.read(key, record.Version{})
	} else if !f.exists() && f.chosen() {
		call.read.set(key, 0)
		c.end(call)
		return
	}
	for call.written.set(key, 0); !c.write(key, 0, true); {
	}
	c.end(call)
}

// changeIf replaces a key's value if a condition holds for it.
func (c *client) changeIf(name string, key int, deletes bool, holds func(cell) bool) {
	call := c.begin(name)
	if c.w.oneIn(3) { // as for a contended key
		if f := c.query(key); f.accepted >= quorum && f.pending == 0 && !holds(f.cell) {
			call.read.set(key, f.value)
			c.end(call)
			return
		}
	}
	c.change(key, record.Version{}, func(held cell) (next cell, ok bool) {
		call.written = assignment{}
		if call.read.set(key, held.value); !holds(held) {
			return next, false
		}
		if !deletes {
			next.value = c.w.newValue()
		}
		call.written.set(key, next.value)
		return next, true
	})
	c.end(call)
}

func (c *client) compareAndSet(key int) {
	c.changeIf("CAS", key, c.w.oneIn(4), func(held cell) bool { return held.value%4 != 3 })
}

// expire deletes a key whose value has expired, as the odd ones have.
func (c *client) expire(key int) {
	c.changeIf("expiry", key, true, func(held cell) bool {
		if held.ordered && held.value%2 == 1 {
			c.w.reach(expiredInTransaction)
		}
		return held.value%2 == 1
	})
}

// transaction names two or three keys as written, and changes most of them. It may check the third, or
// read it as a tree. Its answer has all that it has read.
func (c *client) transaction() {
	w, call := c.w, c.begin("transaction")
	written := pick[keySet](w, 0b011, 0b011, 0b110, 0b101, allKeys)
	var checked, tree keySet
	switch w.intN(4) {
	case 0, 1:
		checked = allKeys &^ written
	case 2:
		tree = allKeys &^ written
	}
	plan := func(t *try) {
		call.read, call.written = assignment{}, assignment{}
		for key := range keys {
			if written.has(key) && !w.oneIn(6) {
				if t.changed |= 1 << key; !w.oneIn(4) {
					t.values[key] = w.newValue()
				}
			}
		}
	}
	for !c.transact(call, written, plan, func(t *try, old *[keys]cell) bool {
		call.read = c.snapshot(checked, tree)
		call.describe(t, written, old)
		return true
	}) {
	}
	c.end(call)
}

func (call *call) describe(t *try, written keySet, old *[keys]cell) {
	for key := range keys {
		if written.has(key) {
			call.read.set(key, old[key].value)
		}
		if t.changed.has(key) {
			call.written.set(key, t.values[key])
		}
	}
}

// deleteTree lists a tree, and deletes its keys provided that it has got no others.
func (c *client) deleteTree(tree keySet) {
	w, call := c.w, c.begin("delete-tree")
	for ended := false; !ended; {
		var written keySet
		var listed [keys]cell
		c.pass(tree, &listed)
		for key := range keys {
			if listed[key].exists() {
				written |= 1 << key
			}
		}
		grew := false
		decide := func(t *try, old *[keys]cell) bool {
			if c.snapshot(0, tree&^written).values != 0 && w.without != treeGrows {
				w.reach(treeGrew)
				grew = true
				return false
			}
			for key := range keys {
				if tree.has(key) {
					call.read.set(key, old[key].value) // all keys that aren't written must be absent
				}
				if old[key].exists() {
					t.changed |= 1 << key
					call.written.set(key, 0)
				}
			}
			return true
		}
		plan := func(*try) { call.read, call.written = assignment{}, assignment{} }
		for !ended && !grew {
			ended = c.transact(call, written, plan, decide)
		}
	}
	c.end(call)
}

// pass is Coordinator.List: it reads each key at a moment of its own. A key of which the replicas have
// nothing has the zero version, whatever their watermark is.
func (c *client) pass(tree keySet, into *[keys]cell) {
	for _, key := range c.w.order() {
		if !tree.has(key) {
			continue
		}
		switch f := c.query(key); {
		case f.none == f.answers:
			into[key] = cell{}
		case f.listed >= quorum && (f.pending == 0 || c.w.without == listResolves):
			into[key] = f.cell
		default:
			into[key] = c.read(key, record.Version{})
		}
	}
}

// snapshot returns what a checked key and the keys of a tree held at one moment.
func (c *client) snapshot(checked, tree keySet) (held assignment) {
	w := c.w
	var before, now [keys]cell
	for pass, lastBegan := 1, 0; tree != 0; pass++ {
		began := w.now
		c.pass(tree, &now)
		same := pass > 1 && (w.collectedSince < lastBegan || w.without == passesAreRecent)
		for key, rec := range now {
			if rec.exists() || before[key].exists() {
				same = same && rec.known() == before[key].known()
			} else {
				same = same && (rec.version == before[key].version || w.without == treeTombstones)
			}
		}
		if same || w.without == treeTwice {
			break
		}
		if before, lastBegan = now, began; pass > 1 {
			w.reach(treeChanged)
		}
	}
	for key := range keys {
		if checked.has(key) {
			now[key] = c.read(key, record.Version{})
		}
		if (checked | tree).has(key) {
			held.set(key, now[key].value)
		}
	}
	return held
}

// list is ?recurse. It starts from the gateway's cached folder, and is repeated until a pass finds the
// ordered records as they were, and no ordered tombstone that may be new.
func (c *client) list() {
	w := c.w
	var calls [keys]*call
	for key := range calls {
		calls[key] = c.begin("list")
	}
	before, began := c.cached, w.now
	var now, first [keys]cell
	for pass := 1; ; pass++ {
		c.pass(allKeys, &now)
		again := false
		for key, rec := range now {
			old := before[key]
			if (rec.exists() && rec.ordered) || (old.exists() && old.ordered) {
				again = again || rec.known() != old.known() || rec.exists() != old.exists()
			}
			if !rec.exists() && rec.ordered && w.without != listTombstones {
				again = again || old.exists() || (pass == 1 && (!c.hasListed || w.without != listCached))
			}
			if pass == 1 || rec.value != old.value {
				first[key] = rec
			}
		}
		if before = now; !again || w.without == listAgain {
			break
		}
		w.reach(listRepeated)
	}
	c.cached, c.hasListed = now, true
	if w.collectedSince < began {
		w.checkList(&first, &now)
	}
	for key, call := range calls {
		call.read.set(key, now[key].value)
		c.end(call)
	}
}
