package replica

import (
	"context"
	"errors"
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/deletions"
)

// This file applies recursive deletes to requests. A replica acts as if each key of the folder had got a plain delete at the moment
// of the commit, even a key of which it has no record: another replica may have the value, and have missed the announcement.
//
//	a read     gets the tombstone, whether that is stored or not
//	a write    is judged after the tombstone has been staged
//	a copy     of an older record from another replica becomes the tombstone
//	a list     leaves the key out, and names the deletion: see deletedlists.go

const (
	// verdictTimeout bounds a request's wait for the verdict of a deletion. The node aborts one long before, if it has a quorum.
	verdictTimeout = 2 * time.Second
	// maxAwaitingVerdict bounds the requests that wait. All have to fit into the write queue at once.
	maxAwaitingVerdict = 2048
	// verdictFirst is the committer's answer to a request that has to wait. It never leaves this package.
	verdictFirst = prefetchFirst - 1
)

var errNoVerdict = errors.New("can't find out whether a recursive delete of these keys has committed")

// awaitVerdict returns once a deletion is decided here.
func awaitVerdict(ctx context.Context, e *deletions.Entry) error {
	if !e.IsDecided() {
		poll.Wake(e.Awaited)
		poll.Await(ctx, verdictTimeout, e.Decided)
	}
	if !e.IsDecided() {
		return errNoVerdict
	}
	return nil
}

// awaitVerdicts returns once the deletions are decided that overlap a prefix by now, and those that other nodes have reported.
func (r *Replica) awaitVerdicts(ctx context.Context, prefix string, reported []record.Version) error {
	for _, id := range reported {
		if r.deletions.Find(id) == nil && r.lookUpVerdict(ctx, id) != nil {
			return errNoVerdict
		}
	}
	for _, e := range r.deletions.Standing(prefix) {
		if err := awaitVerdict(ctx, e); err != nil {
			return err
		}
	}
	return nil
}

// undecidedFor returns a deletion for whose verdict a request or one of its parts has to wait, or nil.
func (r *Replica) undecidedFor(req *wire.Request) *deletions.Entry {
	if r.deletions.IsEmpty() {
		return nil
	}
	for _, part := range req.Parts {
		if e := r.undecidedFor(part); e != nil {
			return e
		}
	}
	if req.Key == "" {
		return nil
	}
	return r.deletions.On(req.Key, record.Version{}).Undecided
}

// resumeAfterVerdict calls resume in another goroutine, once the deletions that are in a request's way by now are decided.
func (r *Replica) resumeAfterVerdict(req *wire.Request, respond func(wire.Response), resume func()) {
	if !r.awaitingVerdict.TryAcquire(1) {
		respond(wire.Response{Status: wire.Overloaded, Detail: "has too many requests waiting for a recursive delete"})
		return
	}
	req.NoteHeld()
	started := r.Go(func(ctx context.Context) {
		defer r.awaitingVerdict.Release(1)
		var err error
		if req.Op == wire.OpRead || req.Op == wire.OpList { // the deletions that are announced later may as well come after it
			err = r.awaitVerdicts(ctx, req.Key, knownDeletions(req))
		} else if e := r.undecidedFor(req); e != nil {
			e.WaitingWrites.Add(1)
			defer e.WaitingWrites.Add(-1)
			err = awaitVerdict(ctx, e)
		}
		if err != nil {
			respond(notReady(err.Error()))
			return
		}
		resume()
	})
	if !started {
		r.awaitingVerdict.Release(1)
		respond(stopping)
	}
}

// afterDeletions returns what a stored record stands for.
func (r *Replica) afterDeletions(key string, rec record.Record) record.Record {
	if d := r.deletions.On(key, rec.Version).Latest; d != nil && d.Version.After(rec.Version) {
		rec.Key = key
		return d.Tombstone(rec, r.opt.Now())
	}
	return rec
}

// deletionsOn is deletions.Table.On with the deletions that the batch commits and sweeps.
func (b *batch) deletionsOn(key string, held record.Version) deletions.Effect {
	effect := b.r.deletions.On(key, held)
	if b.deletions == nil {
		return effect
	}
	for _, d := range b.deletions.swept {
		effect.AddCommitted(d, key, held)
	}
	return effect
}

// stageTombstone stages what replaces own under a deletion.
func (b *batch) stageTombstone(slot int, own record.Record, d *record.Deletion) record.Record {
	tombstone := d.Tombstone(own, b.r.opt.Now())
	seen, _ := Seen(own, b.state(slot).watermark())
	b.forgetAccepted(own.Key)
	b.r.recent.note(own.Key, own.Version, seen.Version, tenure{version: d.Version})
	b.link(slot, tombstone, nil)
	b.stage(tombstone)
	return tombstone
}

// sweepKey stages the tombstone of a key, if a deletion has replaced its record here.
func (b *batch) sweepKey(slot int, key string) error {
	if b.deletionsOn(key, record.Version{}).Latest == nil {
		return nil
	}
	own, err := b.held(key, false)
	if err != nil {
		return err
	}
	own.Key = key
	if earliest := b.deletionsOn(key, own.Version).Earliest; earliest != nil && needsTombstone(&own) {
		b.stageTombstone(slot, own, earliest)
	}
	return nil
}

// applyDeletions is sweepKey, and also stages a tombstone for a key that has no value here. A request has to meet that. History
// needs it before a later record, too, since this replica may have missed the value, and another one the deletion.
func (b *batch) applyDeletions(slot int, key string) error {
	latest := b.deletionsOn(key, record.Version{}).Latest
	if latest == nil {
		return nil
	}
	if err := b.sweepKey(slot, key); err != nil {
		return err
	}
	own, err := b.held(key, false)
	if err != nil {
		return err
	}
	own.Key = key
	if seen, _ := Seen(own, b.state(slot).watermark()); !latest.Version.After(seen.Version) {
		return nil
	}
	if err := b.mayStage(latest.Tombstone(own, b.r.opt.Now())); err != nil {
		return err
	}
	b.stageTombstone(slot, own, latest)
	return nil
}

// copyAfterDeletions returns what a record from another replica stands for.
func (b *batch) copyAfterDeletions(rec record.Record) record.Record {
	if d := b.deletionsOn(rec.Key, rec.Version).Earliest; d != nil && needsTombstone(&rec) {
		return d.Tombstone(rec, b.r.opt.Now())
	}
	return rec
}

// isDeletedVersion reports whether a deletion of a key is later than a version. Such a write can't count as just before the
// tombstone, which may be on this replica alone.
func (b *batch) isDeletedVersion(key string, v record.Version) bool {
	return b.deletionsOn(key, v).Earliest != nil
}
