package replica

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/deletions"
	"ringkv/node/store"
)

// This file writes the tombstones of a committed recursive delete. Each node sweeps its own store, in the order of keys, and sends
// no message for it. A tombstone changes nothing that a request can see, except history: so a history query sweeps its page first.

const (
	// smallFolder is the most keys, tombstones included, that a deletion may have here to be surveyed while requests wait, and
	// swept in the batch of its commit.
	smallFolder = 4096
	// sweepStep is the number of keys that one batch of a sweep looks at.
	sweepStep = 1024
	// sweepStepWhenFull keeps a batch within the reserve of a full disk.
	sweepStepWhenFull = 64
	// sweepRetry is the pause after a batch has failed. Compaction may free some space meanwhile.
	sweepRetry = 250 * time.Millisecond
)

// A stretch is a range of a deletion's keys.
type stretch struct {
	// due has the records that are older than the deletion, and have a value or are pending. They lack their values.
	due []record.Record
	// last is the key at which the stretch ends. It is empty if no key follows.
	last string
}

// findDue looks at up to n keys of a deletion: those behind after that also begin with within.
func (r *Replica) findDue(d *record.Deletion, within, after string, n int) (s stretch, err error) {
	prefix := d.Prefix
	if strings.HasPrefix(within, prefix) {
		prefix = within
	}
	var marked []store.Listed
	listErr := listWithoutDecisions(r.store, prefix, after, func(k store.Listed) bool {
		switch {
		case !d.Version.After(k.Version) || k.Damaged || !d.Covers(k.Key): // the repair of damage gets the tombstone
		case k.Marked:
			k.SkipValue = true
			marked = append(marked, k)
		case !k.Deleted:
			s.due = append(s.due, bare(k.Key, k.Head))
		}
		if n--; n == 0 {
			s.last = k.Key
		}
		return n > 0
	})
	r.store.Read(marked, func(i int, rec record.Record, failed error) bool {
		rec.Key = marked[i].Key
		if failed == nil && needsTombstone(&rec) {
			s.due = append(s.due, r.reserved.Actual(rec.Head()))
		} else if !errors.Is(failed, store.ErrCorrupt) {
			err = failed
		}
		return err == nil
	})
	return s, cmp.Or(listErr, err)
}

func needsTombstone(rec *record.Record) bool { return rec.Exists() || !rec.Pending().IsZero() }

// sweepAtOnce stages all tombstones of a deletion that is being committed, if they are few. It reports whether it has.
func (b *batch) sweepAtOnce(d *record.Deletion) bool {
	for _, e := range b.r.deletions.Standing(d.Prefix) {
		if e.Deletion().ID != d.ID && !e.IsCommitted() { // it may get a lower version, and then history needs its tombstones
			return false
		}
	}
	s, err := b.r.findDue(d, "", "", b.r.opt.SmallFolder)
	if err != nil || s.last != "" {
		return false
	}
	staged := b.stagedDeletions()
	staged.swept = append(staged.swept, d)
	for _, rec := range b.out.Records { // earlier items of the batch aren't in the store yet
		if d.Covers(rec.Key) {
			s.due = append(s.due, rec)
		}
	}
	return b.sweep(s.due, false) == nil
}

// sweep stages the tombstones of records that findDue has returned, as far as those are still due. Quiet tombstones are no news
// for lists, feeds and watches.
func (b *batch) sweep(due []record.Record, isQuiet bool) error {
	b.expect(len(due))
	for _, rec := range due {
		_, isStaged := b.records[rec.Key]
		if h, _ := b.r.store.Head(rec.Key); isStaged || h.Version != rec.Version {
			var err error
			if rec, err = b.held(rec.Key, false); errors.Is(err, store.ErrCorrupt) {
				continue
			} else if err != nil {
				return err
			}
		}
		d := b.deletionsOn(rec.Key, rec.Version).Earliest
		if d == nil || !needsTombstone(&rec) {
			continue
		}
		b.stageTombstone(hashring.SlotOf(rec.Key), rec, d)
		if isQuiet && !isStaged {
			b.markQuiet(rec.Key)
		}
	}
	return nil
}

// sweepStretch writes the tombstones of the next keys behind after, and returns stretch.last.
func (r *Replica) sweepStretch(ctx context.Context, e *deletions.Entry, within, after string) (last string, _ error) {
	step := sweepStep
	if r.DiskFull() || e.Progress().Sweep == wire.SweepFails {
		step = sweepStepWhenFull
	}
	s, err := r.findDue(e.Deletion(), within, after, min(step, r.opt.SmallFolder))
	if err == nil {
		err = r.writeTombstones(ctx, e, s.due)
	}
	return s.last, err
}

func (r *Replica) writeTombstones(ctx context.Context, e *deletions.Entry, due []record.Record) error {
	if len(due) == 0 {
		return nil
	}
	err := r.do(ctx, cost{bytes: bytesOf(due)}, func(b *batch) wire.Response {
		if err := b.sweep(due, true); err != nil {
			return unreadable(err)
		}
		return yes
	})
	if err == nil {
		e.Note(func(p *deletions.Progress) { p.Written = min(p.Written+int64(len(due)), p.Keys) })
	}
	return err
}

// sweep writes all tombstones of a deletion, unless ctx ends first. It rests as long as it has worked, so that requests come first.
func (r *Replica) sweep(ctx context.Context, e *deletions.Entry) {
	d := e.Deletion()
	for ctx.Err() == nil && r.awaitVerdicts(ctx, d.Prefix, nil) != nil {
		e.Note(func(p *deletions.Progress) { p.Sweep = wire.SweepFails })
	}
	var keys int64
	_ = r.store.List(d.Prefix, "", func(k store.Listed) bool { // only the status needs the count
		if !k.Deleted && d.Version.After(k.Version) {
			keys++
		}
		return ctx.Err() == nil
	})
	e.Note(func(p *deletions.Progress) { p.Keys = keys })
	for ctx.Err() == nil && e.Progress().Sweep != wire.Swept {
		began := time.Now()
		last, err := r.sweepStretch(ctx, e, "", e.Progress().SweptUpTo)
		e.Note(func(p *deletions.Progress) {
			switch {
			case err != nil:
				p.Sweep = wire.SweepFails
			case last == "":
				p.Sweep = wire.Swept
			default:
				p.Sweep, p.SweptUpTo = wire.Sweeping, last
			}
		})
		if err != nil {
			poll.Pause(ctx, sweepRetry)
		} else {
			poll.Pause(ctx, time.Since(began))
		}
	}
}

// sweepForHistory writes the tombstones that the next page of a history query needs. It returns the IDs of their deletions, and the
// key at which the page has to end, if any.
func (r *Replica) sweepForHistory(ctx context.Context, q *asof.Query) (ids []record.Version, end string, _ error) {
	name := cmp.Or(q.Key, q.Prefix)
	if err := r.awaitVerdicts(ctx, name, q.Deletions); err != nil {
		return nil, "", err
	}
	for _, e := range r.deletions.Standing(name) {
		d, progress := e.Deletion(), e.Progress()
		if !e.IsCommitted() || d.Version.After(q.To) {
			continue
		}
		ids = append(ids, d.ID)
		var err error
		switch {
		case progress.Sweep == wire.Swept:
		case q.Key != "":
			err = r.sweepKeys(ctx, e, []string{q.Key})
		case q.HasKeys():
			err = r.sweepKeys(ctx, e, q.Keys())
		default:
			if q.After.Key != "" { // the page may begin within the lines of this key
				err = r.sweepKeys(ctx, e, []string{q.After.Key})
			}
			last, failure := r.sweepStretch(ctx, e, q.Prefix, max(q.After.Key, progress.SweptUpTo))
			if last != "" && (end == "" || last < end) {
				end = last
			}
			err = cmp.Or(err, failure)
		}
		if err != nil {
			return nil, "", err
		}
	}
	return ids, end, nil
}

func (r *Replica) sweepKeys(ctx context.Context, e *deletions.Entry, keys []string) error {
	var due []record.Record
	for _, key := range keys {
		rec, err := r.Stored(key, false)
		if err == nil && e.Deletion().Covers(key) && e.Deletion().Version.After(rec.Version) && needsTombstone(&rec) {
			due = append(due, rec)
		} else if err != nil && !errors.Is(err, store.ErrCorrupt) {
			return err
		}
	}
	return r.writeTombstones(ctx, e, due)
}
