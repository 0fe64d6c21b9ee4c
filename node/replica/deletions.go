package replica

import (
	"context"
	"errors"
	"slices"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/deletions"
)

// This file takes a recursive delete through its life on one node:
//
//	announced   requests for its keys wait. The node tells the gateway which version to exceed: see deletionsurvey.go
//	committed   each older record stands for a tombstone (deletedkeys.go), and is replaced by one (deletionsweep.go)
//	ended       its gateway, or a replica of its decision, has found the tombstones on a quorum
//	retired     the floor of promises.go rejects what the deletion did
//
// A deletion is stored in the state of some slot until it is retired, or has ended before the next one. A node that hears nothing
// reads the decision itself.

const (
	// lookUpAfter is how long a standing deletion is left to its gateway while no request waits for it.
	lookUpAfter = 3 * time.Second
	// lookUpForRequest replaces lookUpAfter once a request waits.
	lookUpForRequest = 50 * time.Millisecond
	// retireAfter is how long an ended deletion is kept. A floor that is so old rejects no write that is under way.
	retireAfter = 30 * time.Second
	// maxDeletionSteps bounds the announcements and commits that are being served.
	maxDeletionSteps = 512
)

// Decisions reads the decisions of recursive deletes. *coordinator.Coordinator implements it.
type Decisions interface {
	// DeletionOutcome aborts a deletion that has no decision after a short wait. It returns the deletion if that has committed
	// and isn't finished, and otherwise nil.
	DeletionOutcome(ctx context.Context, id record.Version) (*record.Deletion, error)
}

// UseDecisions sets who reads decisions. Until then, the replica depends on the gateways' messages.
func (r *Replica) UseDecisions(d Decisions) { r.decisions.Store(&d) }

// startDeletionStep answers a list with wire.DeletionOptions.Step. An announcement waits for a hold as a new write does.
func (r *Replica) startDeletionStep(req *wire.Request, respond func(wire.Response)) {
	o := req.List.Deletions
	if o.Step == wire.EndDeletion {
		r.endDeletion(o.Deletion.ID)
		respond(yes)
		return
	}
	if !r.deletionSteps.TryAcquire(1) {
		respond(tooManyDeletions)
		return
	}
	start := func() {
		started := r.Go(func(ctx context.Context) {
			defer r.deletionSteps.Release(1)
			respond(r.serveDeletionStep(ctx, req))
		})
		if !started {
			respond(stopping)
		}
	}
	if o.Step != wire.AnnounceDeletion || !r.holds.delay(req, req.NoteHeld, start) {
		start()
	}
}

var tooManyDeletions = wire.Response{Status: wire.Overloaded, Detail: "has too many recursive deletes under way"}

func (r *Replica) serveDeletionStep(ctx context.Context, req *wire.Request) wire.Response {
	o := req.List.Deletions
	if r.opt.MayRollBack() {
		return notReady("has yet to record that the upgrade is final")
	}
	report := new(wire.DeletionReport)
	var err error
	if o.Step == wire.AnnounceDeletion {
		if !r.deletions.HasRoom() {
			return tooManyDeletions
		}
		report, err = r.announceAndSurvey(ctx, o)
	} else if err = r.commitDeletion(ctx, &o.Deletion); err == nil {
		report.Sweep = wire.Swept
		if e := r.deletions.Find(o.Deletion.ID); e != nil {
			report.Sweep = e.Progress().Sweep
		}
	}
	if err != nil {
		return notReady("can't store a recursive delete: " + err.Error())
	}
	// The report says which epochs the node has promised after it has stored the deletion. Later ones inherit that.
	answer, _ := r.listBy(func(*wire.SlotReport, *listQuery, *standing) error { return nil }, req)
	answer.Report.Deletions = report
	return answer
}

// stagedDeletions is what a batch does to recursive deletes.
type stagedDeletions struct {
	committedAt []record.Version   // the versions of those that it commits
	swept       []*record.Deletion // those of them whose tombstones it has, too
	onDurable   []func()
}

func (b *batch) stagedDeletions() *stagedDeletions {
	if b.deletions == nil {
		b.deletions = new(stagedDeletions)
	}
	return b.deletions
}

// onDurable has note called once the batch is stored, before lists can tell its age.
func (b *batch) onDurable(note func()) {
	staged := b.stagedDeletions()
	staged.onDurable = append(staged.onDurable, note)
}

// announce stores a deletion whose verdict is unknown, unless the node knows it already.
func (r *Replica) announce(ctx context.Context, id record.Version, prefix string) error {
	if r.deletions.Find(id) != nil {
		return nil
	}
	d := &record.Deletion{ID: id, Prefix: prefix}
	return r.do(ctx, cost{}, func(b *batch) wire.Response {
		if b.hasDeletion(id) {
			return yes
		}
		slot, ok := b.storeDeletion(d)
		if !ok {
			return noSlotYet
		}
		b.onDurable(func() { r.lookAfter(r.deletions.Put(d, slot)) })
		return yes
	})
}

var noSlotYet = notReady("has no slot yet")

// InheritDeletions stores the deletions that an earlier replica of a slot has reported. It has to return before this node
// serves the keys that it has got from there.
func (r *Replica) InheritDeletions(ctx context.Context, from *wire.SlotReport) error {
	if from.Deletions == nil {
		return nil
	}
	for _, d := range from.Deletions.Standing {
		if err := r.announce(ctx, d.ID, d.Prefix); err != nil {
			return err
		}
	}
	return nil
}

// deletionsToHandOver returns the part of a handoff's page for InheritDeletions. The slot's write fence stands for the rest.
func (r *Replica) deletionsToHandOver() *wire.DeletionReport {
	return reportOf(r.deletions.Standing(""), func(e *deletions.Entry) wire.StandingDeletion {
		return wire.StandingDeletion{ID: e.Deletion().ID, Prefix: e.Deletion().Prefix}
	})
}

// deletionsForStatus returns the committed deletions that have tombstones left to write here.
func (r *Replica) deletionsForStatus() *wire.DeletionReport {
	isDone := func(e *deletions.Entry) bool { return !e.IsCommitted() || e.Progress().Sweep == wire.Swept }
	return reportOf(slices.DeleteFunc(r.deletions.Standing(""), isDone), func(e *deletions.Entry) wire.StandingDeletion {
		d, p := e.Deletion(), e.Progress()
		return wire.StandingDeletion{ID: d.ID, Prefix: d.Prefix, Written: p.Written, Keys: p.Keys}
	})
}

func reportOf[T any](all []T, describe func(T) wire.StandingDeletion) *wire.DeletionReport {
	if len(all) == 0 {
		return nil
	}
	report := new(wire.DeletionReport)
	for _, d := range all {
		report.Standing = append(report.Standing, describe(d))
	}
	return report
}

// commitDeletion stores the verdict of a deletion. If the deletion has few keys here, their tombstones are in the same batch, so
// change feeds and watches name them as they do any others. Otherwise those end, and their gateways list again.
func (r *Replica) commitDeletion(ctx context.Context, d *record.Deletion) error {
	isCommitted := func() bool {
		e := r.deletions.Find(d.ID)
		return e != nil && e.IsCommitted()
	}
	if isCommitted() {
		return nil
	}
	commit := func(maySweep bool) error {
		return r.do(ctx, cost{}, func(b *batch) wire.Response {
			if isCommitted() || b.hasCommitted(d.ID) {
				return yes
			}
			slot, ok := b.storeDeletion(d)
			if !ok {
				return noSlotYet
			}
			isSwept := maySweep && b.sweepAtOnce(d)
			staged := b.stagedDeletions()
			staged.committedAt = append(staged.committedAt, d.Version)
			b.onDurable(func() { r.noteCommit(d, slot, isSwept) })
			return yes
		})
	}
	// This look also brings the records into the page cache, so that the committer doesn't wait for them.
	if s, err := r.findDue(d, "", "", r.opt.SmallFolder); err == nil && s.last == "" && commit(true) == nil {
		return nil
	}
	return commit(false)
}

// noteCommit lets requests see a deletion whose commit is durable. Only the committer may call it.
func (r *Replica) noteCommit(d *record.Deletion, slot int, isSwept bool) {
	e := r.deletions.Put(d, slot)
	if isSwept {
		e.Note(func(p *deletions.Progress) { p.Sweep = wire.Swept })
	} else {
		r.feeds.CloseOverlapping(d.Overlaps)
		r.watches.Deleted(d.Overlaps, d.Covers)
	}
	r.fenceLaterEpochs(d)
	e.Release()
	r.lookAfter(e)
}

// fenceLaterEpochs makes the write fence of each new epoch reach the version of a deletion, unless that is in the future.
func (r *Replica) fenceLaterEpochs(d *record.Deletion) {
	if !record.TooFarAhead(d.Version, record.Version{}, r.opt.Now(), r.opt.MaxSkew) {
		r.promises.raiseHighest(d.Version)
	}
}

// lookAfter starts the goroutine for a deletion's present phase.
func (r *Replica) lookAfter(e *deletions.Entry) {
	if e.IsCommitted() {
		r.Go(func(ctx context.Context) { r.lookAfterCommitted(ctx, e) })
	} else {
		r.Go(func(ctx context.Context) { r.lookAfterAnnounced(ctx, e) })
	}
}

// endDeletion serves wire.EndDeletion.
func (r *Replica) endDeletion(id record.Version) {
	if e := r.deletions.Find(id); e != nil {
		e.End()
	}
	if r.deletions.IsCrowded() {
		poll.Wake(r.deletionsCrowded)
	}
}

// lookAfterAnnounced reads the decision of a deletion whenever its gateway is late, until it is decided.
func (r *Replica) lookAfterAnnounced(ctx context.Context, e *deletions.Entry) {
	for !awaitDecided(ctx, e) && ctx.Err() == nil {
		_ = r.lookUpVerdict(ctx, e.Deletion().ID) // the requests that wait report the failure
	}
}

// lookAfterCommitted writes the tombstones of a deletion, and then reads its decision now and then, until it has ended.
func (r *Replica) lookAfterCommitted(ctx context.Context, e *deletions.Entry) {
	if e.Progress().Sweep != wire.Swept {
		r.sweep(ctx, e)
	}
	for poll.Await(ctx, lookUpAfter, e.Ended); e.Stands() && ctx.Err() == nil; poll.Await(ctx, lookUpAfter, e.Ended) {
		_ = r.lookUpVerdict(ctx, e.Deletion().ID) // nothing waits for the end
	}
}

// awaitDecided reports whether an announced deletion gets its verdict in the time that its gateway has for that.
func awaitDecided(ctx context.Context, e *deletions.Entry) bool {
	select {
	case <-e.Decided:
	case <-e.Awaited:
		poll.Await(ctx, lookUpForRequest, e.Decided)
	case <-time.After(lookUpAfter):
	case <-ctx.Done():
	}
	return e.IsDecided()
}

// lookUpVerdict reads the decision of a deletion, and applies it.
func (r *Replica) lookUpVerdict(ctx context.Context, id record.Version) error {
	decisions := r.decisions.Load()
	if decisions == nil {
		return errors.New("this node reads no decisions yet")
	}
	d, err := (*decisions).DeletionOutcome(ctx, id)
	if err != nil {
		return err
	}
	if d != nil {
		return r.commitDeletion(ctx, d)
	}
	r.endDeletion(id)
	return nil
}

// loadDeletions takes in the deletions of a slot's stored state. Run looks after them.
func (r *Replica) loadDeletions(slot int, s *State) {
	for _, d := range s.Deletions {
		if e := r.deletions.Put(d, slot); e.IsCommitted() {
			r.fenceLaterEpochs(d)
			e.Release()
		}
	}
}

// retireDeletions replaces ended deletions by the floor, until ctx is done.
func (r *Replica) retireDeletions(ctx context.Context) {
	poll.Every(ctx, retireAfter/3, r.deletionsCrowded, func(ctx context.Context) {
		if r.deletions.IsEmpty() {
			return
		}
		// After an error, the next round tries again.
		_ = r.do(ctx, cost{}, func(b *batch) wire.Response {
			for _, e := range r.deletions.Retirable(max(retireAfter, 2*r.opt.MaxSkew), r.opt.Now()) {
				b.retire(e)
			}
			return yes
		})
		poll.Pause(ctx, time.Second)
	})
}

func (b *batch) retire(e *deletions.Entry) {
	if b.replaceByHorizon(e) {
		b.onDurable(func() {
			b.r.promises.raiseFloor(e.Deletion().Version)
			b.r.deletions.Remove(e)
		})
	}
}

// replaceByHorizon takes an ended deletion off the disk, so that a restart retires it. It reports whether it has.
func (b *batch) replaceByHorizon(e *deletions.Entry) bool {
	d := e.Deletion()
	if b.hasCommitted(d.ID) && !e.IsCommitted() { // a late message has brought its commit
		return false
	}
	if b.hasDeletion(d.ID) {
		next := b.state(e.Slot).withoutDeletion(d.ID)
		next.Horizon = record.Later(next.Horizon, d.Version)
		b.setState(e.Slot, next)
	}
	return true
}

// removeEndedFromDisk keeps the deletions that have ended lately from standing again after a restart. They may be thousands.
func (b *batch) removeEndedFromDisk() {
	for _, e := range b.r.deletions.JustEnded() {
		if !e.Deletion().Version.Time().After(b.r.opt.Now()) { // a horizon in the future would reject the writes of all keys
			b.replaceByHorizon(e)
		}
		b.onDurable(func() { b.r.deletions.NoteEnd(e) })
	}
}

// slotOfDeletion returns the slot in whose state a deletion is stored, or is to be.
func (b *batch) slotOfDeletion(id record.Version) (slot int, ok bool) {
	if e := b.r.deletions.Find(id); e != nil {
		return e.Slot, true
	}
	for slot, s := range b.states {
		if s.deletion(id) != nil {
			return slot, true
		}
	}
	for i := range uint64(hashring.Slots) {
		if slot = int((id.HLC + i) % hashring.Slots); b.state(slot) != nil {
			return slot, true
		}
	}
	return 0, false
}

// storedDeletion returns a deletion as it is stored after what is staged, or nil.
func (b *batch) storedDeletion(id record.Version) *record.Deletion {
	if slot, ok := b.slotOfDeletion(id); ok {
		return b.state(slot).deletion(id)
	}
	return nil
}

func (b *batch) hasDeletion(id record.Version) bool { return b.storedDeletion(id) != nil }

func (b *batch) hasCommitted(id record.Version) bool {
	d := b.storedDeletion(id)
	return d != nil && !d.Version.IsZero()
}

// storeDeletion stages a deletion in place of its announcement, if there is one.
func (b *batch) storeDeletion(d *record.Deletion) (slot int, ok bool) {
	b.removeEndedFromDisk()
	if slot, ok = b.slotOfDeletion(d.ID); ok {
		next := b.state(slot).withoutDeletion(d.ID)
		next.Deletions = append(next.Deletions, d)
		b.setState(slot, next)
	}
	return slot, ok
}

func (s *State) deletion(id record.Version) *record.Deletion {
	for _, d := range s.Deletions {
		if d.ID == id {
			return d
		}
	}
	return nil
}

func (s *State) withoutDeletion(id record.Version) *State {
	next := *s
	next.Deletions = slices.DeleteFunc(slices.Clone(s.Deletions), func(d *record.Deletion) bool { return d.ID == id })
	return &next
}
