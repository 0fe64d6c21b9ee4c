package replica

import (
	"cmp"
	"context"
	"slices"
	"time"

	"ringkv/gateway/past"
	"ringkv/gateway/wire"
	"ringkv/hashring"
	"ringkv/node/store"
)

// Past says what keys were, as far as this node knows: see past.Answer. Slots may move while the
// store reads, so each has to be the same before and after.
//
// Of each slot, the node knows what was since State.KnownSince. It knows nothing from before
// Stats().PastSince: up to then, old files are gone, and copies from others go like its own.
func (r *Replica) Past(ctx context.Context, q past.Query) (*past.Answer, error) {
	before := r.standing()
	a := &past.Answer{Since: r.store.Stats().PastSince}
	if !before.knows(q.Placement) {
		return a, nil
	}
	if !a.Since.IsZero() && !q.To.IsZero() {
		var err error
		if a.Lines, a.Next, err = r.store.Past(ctx, q, before.counts); err != nil {
			return nil, err
		}
		a.Since = r.store.Stats().PastSince // the oldest file may have been deleted meanwhile
	}
	now := r.standing()
	if !now.knows(q.Placement) {
		return &past.Answer{Since: a.Since}, nil
	}
	a.Same, a.Late = true, map[int]time.Time{}
	a.Lines = slices.DeleteFunc(a.Lines, func(l past.Line) bool {
		return !now.view.ReplicaSet(hashring.SlotOf(l.Key)).Has(r.self)
	})
	for slot, s := range now.states {
		set := now.view.ReplicaSet(slot)
		if !set.Has(r.self) || !r.opt.Only(slot) || !q.Slots.Has(slot) ||
			q.Key != "" && slot != hashring.SlotOf(q.Key) {
			continue
		}
		if !r.asPlaced(s, set) || hold(slot, s) != hold(slot, before.states[slot]) {
			a.Others = append(a.Others, slot)
			continue
		}
		since := cmp.Or(s.KnownSince(), r.opt.Now())
		if was := before.states[slot].KnownSince(); was.After(since) {
			since = was // Lines were read before the backfill took effect
		}
		if since.After(a.Since) && since.After(q.From.Time().Add(-past.Skew)) {
			a.Late[slot] = since
		}
	}
	return a, nil
}

// counts returns which files tell of the past of a slot.
func (s *standing) counts(slot int) store.Counts {
	if state := s.states[slot]; state != nil {
		return store.Counts{Dropped: state.Dropped, Copied: state.Copied.Made}
	}
	return store.Counts{}
}

// PastSince returns since when this node knows what its slots were, zero if it doesn't.
func (r *Replica) PastSince() time.Time {
	since := r.store.Stats().PastSince
	for slot := range r.slots {
		s := r.State(slot)
		if s != nil && s.Promised.Has(r.self) && !since.IsZero() && s.KnownSince().After(since) {
			since = s.KnownSince()
		}
	}
	return since
}

// Recall notes that files were made with all that slots were since some time. For each slot it is
// given KnownSince from before. If that has changed, the slot has moved meanwhile.
func (r *Replica) Recall(
	ctx context.Context, slots map[int]time.Time, since, made time.Time,
) error {
	return r.do(ctx, 0, func(b *batch) wire.Response {
		for slot, was := range slots {
			if s := b.state(slot); s != nil && s.KnownSince().Equal(was) {
				next := *s
				// Others add Skew, as clocks differ. There is no need for that here.
				next.Copied = Copied{Since: since.Add(-past.Skew).UTC(), Made: made}
				b.setState(slot, &next)
			}
		}
		return yes
	})
}
