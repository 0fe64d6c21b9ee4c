package locks

import (
	"maps"
	"slices"
	"time"

	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
)

// This file is gateway/core/coordinator. Operations don't take turns here, which only allows more histories.

const (
	replicas = 3
	quorum   = 2
)

type gateway struct {
	machine
	epoch int
	last  [keys]outcome
}

// An outcome is what a ballot has committed. Operations that began before it may share it.
type outcome struct {
	record record.Record
	began  int64
}

type intent struct{ checks, locking bool }

// An operation is what a gateway does with one key for one request.
type operation struct {
	*client
	key         int
	began       int64
	intent      intent
	underIntent bool
	contended   bool           // other writes have been in the way
	above       record.Version // the newest version or ballot that replicas have named
	ceiling     record.Version // what reads name; zero for none, or if a replica has refused it
	limit       record.Version // the ceiling of the read that found no lock; zero for a blind write
	reserved    record.Version // the version for the first try of a plain write
}

func (c *client) on(key int) *operation { return &operation{client: c, key: key, began: c.w.tick()} }

// found is the newest record among the answers of a quorum.
type found struct {
	record    record.Record
	epoch     int
	accepted  []int // the replicas that have accepted it
	collected bool
	pending   bool // some replica's record doesn't count as accepted
	copied    bool // of one that holds the newest
}

// query sends a read to two replicas, or a prepare to all. It fails unless a quorum agrees.
func (o *operation) query(q request) (f found, ok bool) {
	q.key, q.epoch, f.epoch = o.key, o.epoch, o.epoch
	to := o.w.sets[q.epoch]
	if q.op == opRead {
		skip := o.w.rng.IntN(replicas)
		to = slices.Delete(slices.Clone(to), skip, skip+1)
	}
	o.send(q, to)
	answers := 0
	for range to {
		r := o.hear()
		if r.status == tooFarAhead {
			o.ceiling = record.Version{}
		}
		if r.status != granted {
			o.contended = o.contended || r.status == rejected
			continue
		}
		if answers == 0 || r.record.Version.After(f.record.Version) {
			f = found{record: r.record, epoch: f.epoch, pending: f.pending}
		}
		if f.pending = f.pending || !r.accepted; r.record.Version == f.record.Version {
			f.collected, f.copied = f.collected || r.collected, f.copied || !r.accepted
			if r.accepted {
				f.accepted = append(f.accepted, r.node)
			}
		}
		if answers++; answers == quorum {
			return f, true
		}
	}
	return f, false
}

// hear returns the next reply, and learns from it.
func (o *operation) hear() reply {
	r := o.next()
	o.epoch, o.above = max(o.epoch, r.epoch), record.Later(o.above, r.above)
	o.clock.Observe(r.above)
	return r
}

func (o *operation) queryQuorum() found {
	for {
		if f, ok := o.query(request{op: opRead, version: o.ceiling}); ok {
			return f
		}
	}
}

// read returns a record that a quorum has accepted, and passes no intent.
func (o *operation) read() record.Record {
	for tries := o.w.rng.IntN(3); ; tries-- {
		f := o.queryQuorum()
		if len(f.accepted) >= quorum || (f.collected && (!f.pending || o.w.without == collectedStops)) {
			return f.record
		}
		repairs := !f.pending || (o.w.without == noRepairPast && !f.copied)
		if repairs && o.store(request{op: opWriteBack, epoch: f.epoch, record: f.record}, f.accepted) {
			return f.record
		}
		if o.pause(); tries == 0 {
			break
		}
	}
	var floor record.Version
	if !o.ceiling.IsZero() && o.w.without != sharedIsRecent {
		floor = o.above
	}
	rec, _ := o.change(nothing, floor)
	return rec
}

func nothing(record.Record) *record.Record { return nil }

// changes is a change that reports whether f has changed something.
func (o *operation) changes(f func(held record.Record) *record.Record) bool {
	_, changed := o.change(f, record.Version{})
	return changed
}

// change replaces the record by f of it, and returns what a quorum holds then: floor or later. If f
// changes nothing, another operation's ballot or a read may do.
func (o *operation) change(f func(held record.Record) *record.Record, floor record.Version) (
	after record.Record, changed bool,
) {
	will := func(rec record.Record) bool { return !floor.After(rec.Version) && f(rec) == nil }
	for o.above = record.Later(o.above, floor); ; o.pause() {
		last := o.last[o.key]
		if !o.intent.checks && !o.underIntent && last.began > o.began && will(last.record) {
			o.above = record.Later(o.above, last.record.Version)
			return last.record, false
		}
		if o.contended && !o.intent.checks {
			if now := o.queryQuorum(); len(now.accepted) >= quorum && will(now.record) {
				return now.record, false
			}
		}
		began, ballot := o.w.tick(), o.redate(o.clock.Next(o.above))
		now, ok := o.query(request{op: opPrepare, version: ballot, intent: o.intent})
		if !ok {
			continue
		}
		before := now.record
		next := f(before)
		if after = before; next == nil {
			after.Origin, after.Deleted = before.Known(), !before.Exists()
		} else if after = *next; after.Lock == nil {
			after.Lock = before.LockAfterWrite(after.Deleted, o.wall())
		}
		after.Key, after.Version, after.Derived = o.w.names[o.key], ballot, true
		if o.store(request{op: opAccept, epoch: now.epoch, record: after, parent: lineage.ParentOf(before),
			restores: next == nil}, nil) {
			o.above, o.last[o.key] = record.Later(o.above, ballot), outcome{after, began}
			return after, next != nil
		}
		o.contended = true
	}
}

// put writes without a look at what is there.
func (o *operation) put(rec record.Record) {
	askFirst := o.w.rng.IntN(3) == 0
	if askFirst {
		o.queryQuorum()
	}
	o.write(rec, askFirst)
}

// replace writes or deletes a key, and keeps its lock.
func (o *operation) replace(rec record.Record) {
	step := func(held record.Record) *record.Record { return onlyIf(held.Exists() || !rec.Deleted, rec) }
	o.reserved = o.clock.Next(record.Version{})
	o.ceiling = o.reserved
	for range 3 {
		present := o.read()
		if step(present) == nil {
			return
		}
		if (o.ceiling.IsZero() && o.w.without != refusedCeiling) ||
			(present.Locked(o.wall()) && o.w.without != writeKeepsLock) {
			break
		}
		if o.limit = o.ceiling; o.write(rec, true) {
			return
		}
		ahead := time.Duration(o.w.rng.IntN(100)) * stepTime
		o.ceiling = record.At(o.clock.Next(o.above).Moment().Add(ahead))
	}
	o.changes(step)
}

// write stores rec under a new version, and under a higher one if that is rejected. It returns false if
// that would be above the ceiling.
func (o *operation) write(rec record.Record, askedFirst bool) bool {
	for rec.Key = o.w.names[o.key]; ; askedFirst = true {
		if rec.Version, o.reserved = o.reserved, (record.Version{}); rec.Version.HLC <= o.above.HLC {
			rec.Version = o.redate(o.clock.Next(o.above))
		}
		if o.w.without == ceilingStays {
			o.limit = o.ceiling
		}
		if !o.limit.IsZero() && rec.Version.After(o.limit) && o.w.without != belowCeiling {
			return false
		}
		if o.store(request{op: opWrite, epoch: o.epoch, record: rec, askedFirst: askedFirst}, nil) {
			return true
		}
		if !askedFirst {
			o.queryQuorum()
		}
	}
}

// store brings a record to a quorum, of which some have it already. If it returns false, the record has
// no effect and never will, or was there before.
func (o *operation) store(q request, accepted []int) bool {
	q.key = o.key
	var refused []int
	mayBeStored := false
	for overtaken := false; !overtaken; {
		if q.op == opWrite && q.epoch != o.epoch { // only a plain write counts in another epoch
			q.epoch, accepted, refused = o.epoch, nil, nil
		}
		to := slices.DeleteFunc(slices.Clone(o.w.sets[q.epoch]), func(id int) bool {
			return slices.Contains(accepted, id) || slices.Contains(refused, id)
		})
		o.send(q, to)
		for left := len(to); left > 0 && !overtaken; left-- {
			switch r := o.hear(); r.status {
			case granted:
				if accepted, mayBeStored = append(accepted, r.node), true; len(accepted) == quorum {
					return true
				}
			case silent:
				mayBeStored = true
			default:
				refused = append(refused, r.node)
			}
			if q.op != opWrite && len(refused) > 0 && left > 1 && o.w.rng.IntN(3) == 0 {
				overtaken, mayBeStored = true, true // the others are slow
			}
		}
		overtaken = overtaken || (q.op != opWrite && len(refused) > 0) ||
			(len(refused) > replicas-quorum && q.epoch == o.epoch)
	}
	return q.op != opWriteBack && !q.restores && mayBeStored && o.lookUp(q)
}

// lookUp reports whether a record took effect that some replicas may hold, and others have refused.
func (o *operation) lookUp(q request) bool {
	defer func(i intent) { o.intent = i }(o.intent)
	o.intent, o.contended = intent{}, true
	v := q.record.Version
	chosen, _ := o.change(nothing, v)
	if (chosen.Known() == v && chosen.Deleted == q.record.Deleted) || v.After(chosen.Known()) {
		return chosen.Known() == v
	}
	write := lineage.Write{Version: v, Plain: q.op == opWrite, AskedFirst: q.askedFirst,
		Replicas: replicas}
	reports := map[int]lineage.Report{}
	for range 2 {
		o.send(request{op: opTrace, key: o.key, epoch: q.epoch, version: v}, o.w.sets[q.epoch])
		for range replicas {
			if r := o.next(); r.report != nil {
				reports[r.node] = *r.report
			}
			is := lineage.Resolve(write, chosen, slices.Collect(maps.Values(reports)))
			if is != lineage.Unknown {
				return is == lineage.Committed
			}
		}
	}
	o.giveUp()
	return false
}
