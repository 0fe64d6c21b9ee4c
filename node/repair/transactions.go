package repair

import (
	"cmp"
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring"
	"ringkv/hashring/poll"
	"ringkv/node/internal/lockset"
	"ringkv/node/replica"
)

const (
	finishEvery = time.Second
	// finishAfter is how long a record is left to the gateway of its transaction.
	finishAfter = 3 * time.Second
	// finishLater is how long each replica leaves a record to the one before it, and the pause before a retry.
	finishLater = 4 * time.Second
	// finishRound is how long a round starts new work, so that the next one sees who has failed meanwhile.
	finishRound = 2 * time.Second

	finishesAbreast = 128 // records being dealt with at a time
)

// FinishTransactions removes the pending records and decisions that gateways have left behind, through c,
// until ctx is done. Run it once, beside Run. It sleeps while the replica stores neither.
//
//	stored at 100    A: 103, settle the key or finish the transaction    B: 107, if it's still there    C: 111
//
// A, B and C are the replicas in the order of Expire. Each looks after its own copy, which may be the only one.
func FinishTransactions(ctx context.Context, r *replica.Replica, c *coordinator.Coordinator) error {
	f := &finisher{r: r, c: c}
	for {
		select {
		case <-r.Locked().FirstUnfinished():
			f.whileUnfinished(ctx)
		case <-ctx.Done():
			return nil
		}
	}
}

type finisher struct {
	r *replica.Replica
	c *coordinator.Coordinator

	left   map[string]*leftover // what the last round found, by key
	warned time.Time
}

// A leftover is an unfinished record that a round has found.
type leftover struct {
	lockset.Unfinished
	since time.Time // when a round first found its key in this transaction
	tried time.Time // when the last round began that worked on it
}

// whileUnfinished runs rounds until one finds nothing.
func (f *finisher) whileUnfinished(ctx context.Context) {
	for ctx.Err() == nil {
		began := time.Now()
		err := f.round(ctx, began)
		if err != nil && ctx.Err() == nil && (f.warned.IsZero() || time.Since(f.warned) >= warnEvery) {
			f.warned = time.Now()
			f.r.Options().Log.Warn("some transactions can't be finished yet", "error", err)
		}
		if poll.Pause(ctx, finishEvery-time.Since(began)); len(f.left) == 0 {
			return
		}
	}
}

func (f *finisher) round(ctx context.Context, began time.Time) error {
	var g errgroup.Group
	g.SetLimit(finishesAbreast)
	for _, l := range f.due(began) {
		if ctx.Err() != nil || time.Since(began) >= finishRound {
			break
		}
		l.tried = began
		g.Go(func() error { return f.finish(ctx, l.Unfinished) })
	}
	return g.Wait()
}

// due brings f.left up to date, and returns what it is this replica's turn to work on. What has failed
// comes last, so that it can't starve the rest.
func (f *finisher) due(now time.Time) (due []*leftover) {
	stored, view, self := f.r.Locked().Unfinished(), f.r.View(), f.r.Options().ID
	left := make(map[string]*leftover, len(stored))
	for _, u := range stored {
		l := f.left[u.Key]
		if l == nil || l.Transaction != u.Transaction {
			l = &leftover{since: now}
		}
		l.Unfinished, left[u.Key] = u, l
		if view == nil || now.Sub(l.since) < finishAfter || now.Sub(l.tried) < finishLater {
			continue
		}
		// A node that is no replica any more drops the record with its slot.
		turn := turnOf(self, view.Replicas(hashring.SlotOf(u.Key)))
		if turn >= 0 && now.Sub(l.since) >= finishAfter+time.Duration(turn)*finishLater {
			due = append(due, l)
		}
	}
	f.left = left
	slices.SortFunc(due, func(a, b *leftover) int {
		return cmp.Or(a.tried.Compare(b.tried), a.Transaction.Compare(b.Transaction), cmp.Compare(a.Key, b.Key))
	})
	return due
}

// finish has a quorum replace an unfinished record, and then this replica.
func (f *finisher) finish(ctx context.Context, u lockset.Unfinished) (err error) {
	switch {
	case !f.r.Locked().Holds(u):
		return nil
	case record.IsDecisionKey(u.Key):
		err = f.c.Finish(ctx, u.Transaction)
	default: // the repair of damage stores a pending record again, above its transaction
		err = f.c.Settle(ctx, u.Key, record.Later(u.Transaction, u.Version))
	}
	if err != nil || !f.r.Locked().Holds(u) {
		return err
	}
	return fetchNewest(ctx, f.r, u.Key)
}

// fetchNewest is anti-entropy for one key, with the replicas that answer. A slot that clients keep writing
// to would get its own only after Options.Full.
func fetchNewest(ctx context.Context, r *replica.Replica, key string) error {
	slot := hashring.SlotOf(key)
	s := r.State(slot)
	if s == nil || !s.Ready() { // the handoff brings the key
		return nil
	}
	pages, problem := pagesOf(ctx, r, r.Others(s.Promised),
		wire.Request{Op: wire.OpHandoff, ReplicaSet: s.Promised, Key: key})
	if len(pages) == 0 {
		return problem
	}
	newest := pages.Of(key).Newest
	newest.Ballot = record.Version{} // a promise binds only the replica that made it
	return r.Merge(ctx, slot, s.Promised, record.Version{}, []record.Record{newest})
}
