package coordinator

import (
	"errors"
	"time"

	"ringkv/gateway/lineage"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
	"ringkv/hashring/poll"
)

// errPreempted says that a ballot has had no effect, and that it is time for another try.
var errPreempted = errors.New("the ballot was preempted")

// A proposal is the ballots that an operation takes on its key, for a change or as part of a transaction.
type proposal struct {
	*register
	intent *Intent       // nil if the ballots are no intents
	tag    record.Author // whose tag is in the ballots; nil for none
	inTxn  bool          // a transaction sets ballot, and deals with preemption

	// These describe the latest ballot.
	ballot   record.Version
	promised *placement.ReplicaSet // in which a quorum has promised it; nil if none has
	parent   *lineage.Parent       // what its next accept replaces

	blockingCeiling  record.Version // kept the last prepare from its quorum
	waitedForCeiling bool
	led              record.Version // the last ballot that was put ahead of the clock to pass a ceiling
	forgotten        record.Version // the last transaction whose decision was found deleted
}

func (o *register) propose(as role, intent *Intent) *proposal {
	o.role = as
	return &proposal{register: o, intent: intent, tag: o.author}
}

// checksOthers reports whether the change reads other keys. Only its own ballot will do then, since the key
// must not change meanwhile.
func (p *proposal) checksOthers() bool { return p.intent != nil && p.intent.Checks }

// locks reports whether the change may acquire the key's lock.
func (p *proposal) locks() bool { return p.intent != nil && p.intent.Locking }

// mayDecideOn reports whether the change may be tried on a record that its own ballot hasn't found, to see if it
// changes nothing. An acquisition of a free key would only ask Consul in vain.
func (p *proposal) mayDecideOn(rec record.Record) bool {
	return !p.checksOthers() && (!p.locks() || rec.Locked(p.c.clock.Now()))
}

// prepare has a majority promise a ballot, and returns what the key holds. A majority intersects every other
// one, and every write quorum. Errors are *Error or errPreempted.
func (p *proposal) prepare() (held record.Record, err error) {
	var f found
	for res := again; res != answered; {
		need := majority(len(p.replicas))
		replicas, reserve, err := p.atLeast(need)
		if err != nil && p.awaitReplicas() {
			continue
		} else if err != nil {
			return held, err
		}
		if f, res = p.collectPromises(need, replicas, reserve); res == gaveUp {
			return held, p.failure(f.answers, need, "answered")
		} else if res == again && (p.contended || p.inTxn && !p.blockingCeiling.IsZero()) {
			return held, errPreempted
		}
	}
	if held, err = p.resolve(f.record); err == nil {
		p.promised, p.parent = p.set, lineage.ParentOf(f.record)
	} else if err == errPreempted && !p.inTxn && !time.Now().Before(p.deadline) {
		err = p.failed("a transaction on the key took too long")
	}
	return held, err
}

// collectPromises is one round of a prepare.
func (p *proposal) collectPromises(need int, replicas, reserve []placement.Replica) (f found, _ result) {
	p.c.opt.Metrics.ballots.Inc()
	p.acquireBarrier()
	base := p.highestSeen
	if !p.inTxn {
		p.ballot, base = p.nextBallot()
	}
	if p.locks() && !p.inTxn {
		p.ownIntent = p.ballot
	}
	// An acquisition asks Consul under its intent, so reads wait for it as long as for a transaction.
	req := &wire.Request{Op: wire.OpPrepare, ReplicaSet: p.set, Key: p.key, Ballot: p.ballot, Base: base,
		Intent: p.intent != nil, Locking: p.locks(), Transaction: p.inTxn || p.locks()}
	p.prepared, f.accepted = time.Now(), make([]string, 0, need)
	r := p.round(req, nil, reserve)
	defer r.end()
	for _, replica := range replicas {
		r.send(replica, req)
	}
	refusals, outbid := 0, false // outbid: a replica has a later ballot or record, and not just a ceiling
	for f.answers < need || f.inCollision(len(p.replicas)) && r.pending > 0 {
		r.hasty = r.hasty || f.answers >= need
		reply, res := r.next()
		if res == rejected && f.answers >= need {
			break
		}
		if res == rejected { // a higher ballot may get through without the slow replicas
			return f, r.pause()
		}
		if res != answered {
			return f, res
		}
		switch resp := &reply.Response; resp.Status {
		case wire.OK:
			f.add(reply.Node, resp, true)
			p.highestSeen = record.Later(p.highestSeen, record.Later(resp.Record.Version, resp.Version))
		case wire.Rejected, wire.BelowCeiling:
			// The next ballot leads a ceiling only if nothing else was in the way. It leads the lowest,
			// since the replica that has a higher one may not be needed.
			if outbid = outbid || resp.Status == wire.Rejected; outbid {
				p.blockingCeiling, r.linger = record.Version{}, 0
			} else if refusals == 0 || p.blockingCeiling.After(resp.Version) {
				p.blockingCeiling = resp.Version
				r.lingerFor(resp.Version)
			}
			r.hasty, r.preempted = true, true
			if refusals++; refusals > len(p.replicas)-need {
				return f, r.missed()
			}
		}
	}
	p.blockingCeiling, p.highestSeen = record.Version{}, record.Later(p.highestSeen, base) // the accept has the same base
	if f.inCollision(len(p.replicas)) {
		if f.record.Origin = f.record.Version.Reindexed(); p.ballot.HLC <= f.record.Origin.HLC {
			p.highestSeen, p.contended = record.Later(p.highestSeen, f.record.Origin), true
			return f, again
		}
	}
	return f, answered
}

// accept has a quorum store rec under version, which the promise covers. restoring says that the outcome
// needn't be known, since rec stands for what clients see anyway. Errors are *Error or errPreempted.
func (p *proposal) accept(rec *record.Record, version record.Version, restoring bool) error {
	rec.Key, rec.Version, rec.Derived = p.key, version, true
	a := p.attempt(wire.OpAccept, *rec)
	a.author, a.set, a.parent, a.restoring = p.tag, p.promised, p.parent, restoring
	restore := func() {}
	if p.intent != nil || !restoring {
		restore = p.allowToFinish()
	}
	res := a.run()
	switch restore(); {
	case res == committed:
		return nil
	case res == rejected && (p.inTxn || p.pause() == again):
		return errPreempted
	}
	return a.failure(res)
}

// unchanged returns the record that stores held again. Clients go on knowing it by its first version.
func unchanged(held record.Record) record.Record {
	held.Origin, held.Deleted = held.Known(), !held.Exists()
	return held
}

// nextBallot returns the ballot for the next prepare, and the version that it follows.
//
// If a ceiling was in the way, the ballot leads it by more than a try takes, since in a busy slot it
// rises all the time. A node that has just restarted has one in the future. The operation first waits
// for that time, or its write would be dated ahead.
func (p *proposal) nextBallot() (ballot, base record.Version) {
	if p.blockingCeiling.IsZero() {
		return p.c.clock.Stamp(p.highestSeen).By(p.tag), p.highestSeen
	}
	ceiling, ahead := p.blockingCeiling.Moment(), min(3*time.Since(p.prepared), p.c.timing.maxBallotLead)
	if wait := ceiling.Sub(p.c.clock.Now()); wait > 0 && wait <= record.MaxCeilingLead && !p.waitedForCeiling {
		p.waitedForCeiling = true
		poll.Pause(p.ctx, min(wait, time.Until(p.deadline)/2))
	}
	base, p.blockingCeiling = record.Later(p.highestSeen, record.At(ceiling.Add(ahead))), record.Version{}
	p.led = p.c.clock.Stamp(base).By(p.tag)
	return p.led, base
}

// awaitLead is the commit wait of a ballot that has led a ceiling. So its client is answered only once the
// time of its version has come, provided that clocks agree.
func (p *proposal) awaitLead() {
	wait := p.led.Moment().Sub(p.c.clock.Now())
	if !p.led.IsZero() && wait > 0 && wait <= record.MaxCeilingLead+p.c.timing.maxBallotLead {
		p.leave()
		poll.Pause(p.ctx, wait)
	}
}
