package coordinator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
)

// ReadOptions say how a read may be answered.
type ReadOptions struct {
	// Stale accepts the answer of one replica, which may be older than what was acknowledged.
	Stale bool
	// From says which nodes may be asked, nil for all.
	From func(node string) bool
	// Values has a list bring small values along, as far as they come at little cost.
	Values bool
	// Separator has a list return only the first key of each subfolder: see wire.Subfolder. Its
	// cost then follows from the number of subfolders, and not from the keys in them.
	Separator string
	// UnderIntent must be set for the reads that ChangeWithIntent's function makes. They don't queue
	// behind the ballots of this coordinator, which may be waiting for the caller's own.
	UnderIntent bool
	// Skip selects keys that a list leaves out unread, such as those of the caller's own intents. It
	// may be nil.
	Skip func(key string) bool
	// Digest asks a list for Page.Digest.
	Digest bool
	// Pause has a list ask the nodes to keep the ordered records quiescent: see wire.ListOptions.
	Pause time.Duration
}

// Get returns the record of key. If there is no value, the record has the zero Version (the key was
// never written) or a tombstone's.
//
// The record is the newest that was acknowledged when Get was called, or one that was under way. A
// write quorum holds it, so that no later Get returns anything older. Errors are *Error.
func (c *Coordinator) Get(ctx context.Context, key string, opt ReadOptions) (record.Record, error) {
	return c.get(ctx, key, getOptions{stale: opt.Stale, from: opt.From, bypassLatch: opt.UnderIntent})
}

type getOptions struct {
	stale, bypassLatch bool
	from               func(node string) bool
	floor              record.Version // the record has to be stored under this version or a later one
}

func (c *Coordinator) get(ctx context.Context, key string, opt getOptions) (record.Record, error) {
	o, err := c.admit(ctx, c.reads, key)
	if err != nil {
		return record.Record{}, err
	}
	defer o.leave()
	o.from, o.bypassLatch = opt.from, opt.bypassLatch
	if opt.stale {
		f, err := o.queryQuorum(anyValue)
		return f.record, err
	}
	defer c.opt.Metrics.readTook(o.began)
	return o.read(oneValue, opt.floor)
}

// read returns the newest record of the key that a write quorum holds. If fewer replicas hold it,
// read repair writes it back to the others first. If first is versions, the value may be left out.
//
// A read doesn't pass an intent, nor the ballot floor: it waits for their writer, or ends by a later
// ballot. Read repair won't do, since the replica with the intent may hold an older record.
func (o *register) read(first question, floor record.Version) (record.Record, error) {
	o.role = reader
	rejections := 0
	for q := first; ; q = allValues {
		f, err := o.queryQuorum(q)
		early := floor.After(f.record.Version)
		complete := f.value || !f.record.Exists()
		switch {
		case err != nil:
			return record.Record{}, err
		case f.isChosen(o.w) && !early && (complete || first == versions):
			return f.record, nil
		case !complete: // the newest value wasn't sent: ask for all values
			continue
		case o.from == nil && !o.bypassLatch && o.c.latches.has(o.key): // it can share a ballot in flight
			o.contended = true
		case f.pending || early || !f.record.Pending().IsZero():
			if o.awaitWriter(&f) {
				continue
			}
		default: // read repair
			o.c.opt.Metrics.repairs.Inc()
			a := o.attempt(wire.OpWriteBack, f.record)
			a.accepted = f.accepted
			switch res := a.run(); res {
			case committed:
				return f.record, nil
			case gaveUp:
				if !o.fullFirst && o.lacksRoom() && time.Now().Before(o.deadline) {
					o.fullFirst = true
					continue
				}
				return record.Record{}, a.failure(res)
			}
			// A replica that holds something newer has not accepted this record. Read again, once.
			if rejections++; rejections == 1 && o.pause() == again {
				continue
			}
		}
		// This ends in spite of writes and half-done writes that keep a plain read from ending.
		if !o.ceiling.IsZero() { // an earlier outcome could lack a lock that isn't above the ceiling
			floor = o.highestSeen
		}
		_, rec, err := o.propose(writer, nil).changeLatched(nil, floor)
		return rec, err
	}
}

// readIfChosen returns what the key holds if a write quorum agrees on that, within a few tries and without a
// ballot. Otherwise f is what it has found last, and the error is errPreempted, or *Error if too few answer.
func (o *register) readIfChosen() (f found, err error) {
	const tries = 3
	o.waitedFor, o.intentWaits = o.highestSeen, 1 // the operation has waited for that ballot already
	for try := 0; try < tries; {
		o.acquireBarrier()
		switch f, err = o.queryQuorum(allValues); {
		case err != nil, len(f.accepted) >= o.w && f.record.Pending().IsZero():
			return f, err
		case !f.pending && f.record.Pending().IsZero():
			try++
		case !o.awaitWriter(&f):
			return f, errPreempted
		}
	}
	return f, errPreempted
}

// awaitWriter waits for the owner of an intent or a pending record that a read has found. It reports whether to
// read again, rather than take a ballot.
func (o *register) awaitWriter(f *found) bool {
	act := o.contend(conflict{kind: metIntent, ballot: o.highestSeen, txn: o.transactionIn(f)})
	if act != awaitOutcome {
		return act == retry
	}
	o.leave()
	_, _, err := o.c.Outcome(o.ctx, f.record.Pending())
	return err == nil && o.pause() == again // its gateway needs a moment to store the new value
}

// A question is what a coordinator wants to know from a quorum.
type question int

const (
	versions  question = iota // the version that each replica holds
	oneValue                  // each version, and the value of the first replica asked
	allValues                 // each replica's version and value
	anyValue                  // the record of any one replica, for a stale read
)

// found is the newest record among the answers to a question.
type found struct {
	answers   int // number of replicas that answered
	record    record.Record
	value     bool     // record includes its value
	accepted  []string // replicas that have accepted exactly this version, in this epoch
	collected bool     // all replicas know that the key is deleted

	// pending says that some replica holds its record below an intent, or has only copied it and has
	// promised a ballot that may not have seen it.
	pending bool
	// transaction is the highest ballot that a replica knows to be the intent of a transaction.
	transaction record.Version

	collided bool // some replica holds, or has held, an earlier version with the index of record
	unmarked int  // replicas that hold record, and have held no such version
}

// inCollision reports whether a client may have read another value under the index of the record: see
// record.Record.Collides.
func (f *found) inCollision(replicas int) bool { return f.collided && f.unmarked < majority(replicas) }

// isChosen reports whether a read may return the record as it is.
func (f *found) isChosen(quorum int) bool {
	return (len(f.accepted) >= quorum || f.collected && !f.pending) && f.record.Pending().IsZero()
}

// queryQuorum asks replicas what they hold, until a quorum has answered in one epoch. Errors are *Error.
func (o *register) queryQuorum(q question) (found, error) {
	for {
		need := o.w
		if q == anyValue {
			need = 1
		}
		replicas, reserve, err := o.atLeast(need)
		if err != nil && o.awaitReplicas() {
			continue
		} else if err != nil {
			return found{}, err
		}
		if f, res := o.queryOnce(q, need, replicas, reserve); res == answered {
			return f, nil
		} else if res != again {
			return f, o.failure(f.answers, need, "answered")
		}
	}
}

// atLeast is candidates for a round that needs so many answers.
func (o *register) atLeast(need int) (replicas, reserve []placement.Replica, err error) {
	replicas, reserve = o.candidates()
	if replicas, reserve = fill(need, replicas, reserve); len(replicas) < need {
		err = o.failure(len(replicas), need, "could be asked")
	}
	return replicas, reserve, err
}

func (o *register) queryOnce(q question, need int, replicas, reserve []placement.Replica) (found, result) {
	req := &wire.Request{Op: wire.OpRead, ReplicaSet: o.set, Key: o.key, HeadOnly: q == versions, Ballot: o.ceiling}
	f := found{accepted: make([]string, 0, need)}
	r := o.round(req, replicas[need:], reserve)
	defer r.end()
	r.send(replicas[0], req)
	others := req
	if q == oneValue && need > 1 {
		others = &wire.Request{Op: wire.OpRead, ReplicaSet: o.set, Key: o.key, HeadOnly: true, Ballot: o.ceiling}
	}
	for _, replica := range replicas[1:need] {
		r.send(replica, others)
	}
	for f.answers < need {
		reply, res := r.next()
		if res != answered {
			return f, res
		}
		if resp := &reply.Response; resp.Status == wire.OK { // the first replica, and any substitute, sends its value
			f.add(reply.Node, resp, !others.HeadOnly || !req.HeadOnly &&
				!slices.ContainsFunc(replicas[1:need], func(r placement.Replica) bool { return r.ID == reply.Node }))
			o.highestSeen = record.Later(o.highestSeen, record.Later(resp.Record.Version, resp.Version))
		}
	}
	return f, answered
}

// add counts in what a replica holds. value says whether the value came along.
func (f *found) add(node string, resp *wire.Response, value bool) {
	f.answers++
	if f.pending = f.pending || !resp.Accepted; resp.InTransaction {
		f.transaction = record.Later(f.transaction, resp.Version)
	}
	switch c := resp.Record.Version.Compare(f.record.Version); {
	case c < 0:
		f.collided = f.collided || f.record.Collides(resp.Record.Version)
		return
	case c > 0:
		*f = found{answers: f.answers, accepted: f.accepted[:0], pending: f.pending,
			transaction: f.transaction, collided: resp.Record.Collides(f.record.Version)}
	}
	if resp.Record.Collided() {
		f.collided = true
	} else {
		f.unmarked++
	}
	lock := cmp.Or(resp.Record.Lock, f.record.Lock) // a node with -format 4 has stored it without
	if f.record.Version.IsZero() || value {
		f.record, f.value = resp.Record, value
	}
	f.record.Lock = lock
	f.collected = f.collected || resp.Collected
	if resp.Accepted {
		f.accepted = append(f.accepted, node)
	}
}
