package locks

import (
	"math/bits"

	"ringkv/hashring/protocol/record"
)

// This file turns requests into operations of the coordinator, as gateway/handlers/consulkv and node/repair do.

type kind string

const (
	get        kind = "get"
	put        kind = "put"       // PUT /v1/kv/
	remove     kind = "delete"    // DELETE /v1/kv/
	blindPut   kind = "blind put" // Coordinator.Put, which ends a lock
	acquire    kind = "acquire"
	release    kind = "release"
	fencedPut  kind = "fenced put"  // a transaction: check-session on lockKey, and set
	checkedPut kind = "checked put" // a transaction: get two other keys, and set
	free       kind = "free"        // what the end of a session does to one key
	expire     kind = "expire"

	// These are several requests of one client.
	takeOver  kind = "take over"
	putInTurn kind = "put in turn"
	semaphore kind = "semaphore"
)

const (
	keys    = 4
	lockKey = 0 // the lock of fenced writes, and the coordination key of the semaphore
	dataKey = 1 // what fenced writes write
)

// entryOf returns what a client sees of a record. Flags stands in for the value.
func (c *client) entryOf(rec record.Record) entry {
	e := entry{delayed: rec.Delayed(c.wall())}
	if rec.Exists() {
		e.value, e.expires = rec.Flags, rec.Expires != 0
		e.session, e.lockIndex = rec.Holder(), rec.LockIndex()
	}
	return e
}

// serve sends the requests of a client.
func (c *client) serve(e event) {
	switch e.kind {
	case takeOver: // whoever comes after the holder reads what that has written
		c.do(event{kind: release, key: lockKey, session: "a"})
		c.do(event{kind: get, key: dataKey})
	case putInTurn:
		for _, key := range c.w.rng.Perm(3)[:2] {
			c.do(event{kind: blindPut, key: key})
		}
	case semaphore:
		c.contend(e.key, e.session)
	default:
		c.do(e)
	}
}

// do serves one request, and notes it. If the gateway gives up, the request has no answer.
func (c *client) do(request event) bool {
	w, e := c.w, &request
	w.values++
	e.value, e.call = w.values, w.tick()
	w.events = append(w.events, e)
	rec := record.Record{Flags: e.value}
	if e.expires {
		rec.Expires = 1
	}
	switch o := c.on(e.key); e.kind {
	case get:
		e.seen[e.key], e.reads[e.key], e.ok = c.entryOf(o.read()), true, true
	case put, remove:
		o.replace(record.Record{Flags: rec.Flags, Expires: rec.Expires, Deleted: e.kind == remove})
		e.ok = true
	case blindPut:
		o.put(rec)
		e.ok = true
	case acquire:
		e.ok = c.acquire(e, rec)
	case release:
		e.ok = o.changes(func(held record.Record) *record.Record {
			rec.Lock = &record.Lock{Index: held.LockIndex()}
			return onlyIf(held.Holder() == e.session, rec)
		})
	case fencedPut, checkedPut:
		e.ok = c.transact(e, rec)
	case expire:
		e.ok = o.changes(func(held record.Record) *record.Record {
			return onlyIf(held.Exists() && held.Expires != 0, record.Record{Deleted: true})
		})
	case free:
		e.lock = w.lockOf(e.session)
		e.ok = o.changes(func(held record.Record) *record.Record {
			next := held.AfterSessionEnd(e.session, c.wall())
			if w.without == freeIfHeld {
				next = held.AfterSessionEnd(held.Holder(), c.wall())
			}
			e.ok = e.ok || next != nil // if the gateway gives up, the key may have been freed
			return next
		})
		if e.ok && !w.ended[e.session] {
			w.fail("session %s loses key %d, and has never ended", e.session, e.key)
		}
	}
	e.answered = w.tick()
	w.logf("client %d: %v", c.id, e)
	return e.ok
}

func onlyIf(holds bool, rec record.Record) *record.Record {
	if !holds {
		return nil
	}
	return &rec
}

// acquire needs no ballot if a read shows that it fails. Otherwise each attempt asks Consul under its intent.
func (c *client) acquire(e *event, rec record.Record) bool {
	invalid := false
	ask := func() {
		alive, known := c.w.look(e.session)
		invalid = invalid || !alive || !known
	}
	if c.w.without == askUnderIntent {
		ask()
	}
	step := func(held record.Record) *record.Record {
		lock := c.w.lockOf(e.session)
		if lock.Index = held.LockIndex(); held.Holder() == "" {
			lock.Index++
		}
		rec.Lock = &lock
		return onlyIf(held.Holder() == e.session || !held.Locked(c.wall()), rec)
	}
	if held := c.on(e.key).read(); step(held) == nil && !c.freeIfEnded(e.key, held.Holder()) {
		return false
	}
	o := c.on(e.key)
	o.intent = intent{locking: true}
	acquired := o.changes(func(held record.Record) *record.Record {
		next := step(held)
		if next != nil && c.w.without != askUnderIntent {
			ask()
		}
		if invalid {
			return nil
		}
		return next
	})
	if invalid {
		e.kind = get // the client gets an error, and nothing is written
		c.giveUp()
	}
	return acquired
}

// freeIfEnded reports whether Consul says that a holder has ended. Then it frees the key.
func (c *client) freeIfEnded(key int, holder string) bool {
	if alive, known := c.w.look(holder); holder == "" || alive || !known {
		return false
	}
	c.do(event{kind: free, key: key, session: holder})
	return true
}

// transact writes a key, and reads or checks others at the same moment.
func (c *client) transact(e *event, rec record.Record) bool {
	checked := []int{lockKey}
	if e.kind == checkedPut {
		checked = []int{(e.key + 1) % 3, (e.key + 2) % 3}
	}
	var now [keys]record.Record
	if c.w.without == checkUnderIntent {
		now = c.snapshot(checked)
	}
	o := c.on(e.key)
	o.intent = intent{checks: true}
	return o.changes(func(record.Record) *record.Record {
		if c.w.without != checkUnderIntent {
			now = c.snapshot(checked)
		}
		for _, key := range checked {
			e.seen[key], e.reads[key] = c.entryOf(now[key]), true
		}
		return onlyIf(e.kind == checkedPut || now[lockKey].Holder() == e.session, rec)
	})
}

// snapshot reads keys as they were at one moment.
func (c *client) snapshot(checked []int) (now [keys]record.Record) {
	for pass := 0; ; pass++ {
		same := pass > 0
		for _, key := range checked {
			o := c.on(key)
			o.underIntent = true
			rec := o.read()
			same, now[key] = same && rec.Known() == now[key].Known(), rec
		}
		if same || len(checked) == 1 || c.w.without == checkTwice {
			return now
		}
	}
}

// list reads all keys, each at a moment of its own, until the ordered records are those of the pass
// before. So a first pass that shows one is always repeated.
func (c *client) list() (all [keys]record.Record) {
	var before [keys]record.Version
	for {
		var ordered [keys]record.Version
		for _, key := range c.w.rng.Perm(keys) {
			if all[key] = c.on(key).read(); all[key].Ordered() {
				ordered[key] = all[key].Known()
			}
		}
		if ordered == before || c.w.without == listAgain {
			return all
		}
		before = ordered
	}
}

// contend takes a place in a semaphore, as Consul's client does. Each contender locks a key of its own.
// lockKey names the holders, here as bits, and those whose key isn't locked are struck out.
func (c *client) contend(own int, session string) {
	w := c.w
	if !c.do(event{kind: acquire, key: own, session: session}) {
		return
	}
	for range 3 {
		all, holders := c.list(), uint64(1)<<own
		for key, rec := range all {
			if rec.Holder() != "" {
				holders |= all[lockKey].Flags & (1 << key)
			}
		}
		enter := func(held record.Record) *record.Record {
			same := held.Known() == all[lockKey].Known() || (!held.Exists() && !all[lockKey].Exists())
			return onlyIf(same, record.Record{Flags: holders})
		}
		if bits.OnesCount64(holders) <= w.limit && c.on(lockKey).changes(enter) {
			if !w.ended[session] {
				w.inside[session] = true
			}
			if len(w.inside) > w.limit {
				w.fail("%d sessions hold a semaphore with the limit %d", len(w.inside), w.limit)
			}
			return
		}
	}
}
