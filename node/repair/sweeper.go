package repair

import (
	"cmp"
	"context"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/node/replica"
)

const (
	sweepEvery = time.Second     // interval of rounds
	sweepRound = 2 * time.Second // how long a round starts work, so that new tasks don't wait for all old ones
	warnEvery  = time.Minute     // least interval between two warnings of one kind
)

// A sweeper schedules tasks that every replica of a key finds, and only one has to do. The first replica in
// the order of Expire acts, and each other one later, if it still finds the task. A task is retried for as
// long as it is found.
type sweeper[ID comparable] struct {
	r            *replica.Replica
	delay        time.Duration     // how long the first replica waits
	stagger      time.Duration     // how long each replica leaves a key to the one before it
	retry        time.Duration     // least interval between two attempts
	quickRetries int               // how many retries are exempt from that interval
	order        func(a, b ID) int // breaks ties between tasks; what it leaves equal comes in random order
	problem      string            // the warning for a round that fails

	tasks    map[ID]*task // what the last round found
	warnings rate.Sometimes
}

type task struct {
	since time.Time // when a round first found it
	tried time.Time // when the last round began that worked on it
	tries int
}

// onEach calls f after each wake-up, until ctx is done.
func onEach(ctx context.Context, wake <-chan struct{}, f func()) error {
	for {
		select {
		case <-wake:
			f()
		case <-ctx.Done():
			return nil
		}
	}
}

// sweep runs a round every sweepEvery and when it is woken, until stored returns 0 or ctx is done. It lasts
// at least sweepEvery, so that records which come and go quickly share one sweep.
func (s *sweeper[ID]) sweep(ctx context.Context, stored func() int, wake <-chan struct{},
	round func(ctx context.Context, began time.Time) error) {
	s.tasks, s.warnings.Interval = nil, warnEvery
	for start := time.Now(); ctx.Err() == nil && (stored() > 0 || time.Since(start) < sweepEvery); {
		began := time.Now()
		if err := round(ctx, began); err != nil && ctx.Err() == nil {
			s.warnings.Do(func() { s.r.Options().Log.Warn(s.problem, "error", err) })
		}
		poll.Await(ctx, sweepEvery-time.Since(began), wake)
	}
}

// roundIsOver reports whether a round should start no more work.
func roundIsOver(ctx context.Context, began time.Time) bool {
	return ctx.Err() != nil || time.Since(began) >= sweepRound
}

// startDue consumes all tasks that a round has found, with their keys. Until the round is over, it starts each
// on the keys for which it is this replica's turn. Retries come last, so that they can't starve the rest.
func (s *sweeper[ID]) startDue(ctx context.Context, began time.Time, found map[ID][]string,
	start func(id ID, keys []string)) {
	view, self, tasks := s.r.View(), s.r.Options().ID, make(map[ID]*task, len(found))
	var due []ID
	for id, keys := range found {
		t := cmp.Or(s.tasks[id], &task{since: began})
		tasks[id] = t
		if view == nil || (t.tries > s.quickRetries && began.Sub(t.tried) < s.retry) {
			continue
		}
		found[id] = slices.DeleteFunc(keys, func(key string) bool {
			turn := turnOf(self, view.Replicas(hashring.SlotOf(key))) // a former replica just drops the slot
			return turn < 0 || began.Sub(t.since) < s.delay+time.Duration(turn)*s.stagger
		})
		if len(found[id]) > 0 {
			due = append(due, id)
		}
	}
	s.tasks = tasks
	slices.SortFunc(due, func(a, b ID) int {
		return cmp.Or(tasks[a].tried.Compare(tasks[b].tried), s.order(a, b))
	})
	for _, id := range due {
		if roundIsOver(ctx, began) {
			return
		}
		tasks[id].tried = began
		tasks[id].tries++
		start(id, found[id])
	}
}
