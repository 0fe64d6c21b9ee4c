package jsonstore

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"ringkv/hashring/base/poll"
	"ringkv/node/store/jsonstore/internal/retention"
)

// background owns the store's goroutines: compaction, erasure, sorting segments, scrubbing, retention, writing
// version indexes, and sorting the keys and learning their marks after a start. Its channels have capacity 1.
type background struct {
	cancel context.CancelFunc
	due    chan struct{} // signals that there may be something to compact
	parts  sync.WaitGroup
	// indexWanted says that a query had to scan a file for want of a version index, and at which speed.
	indexWanted chan rate.Limit
	// scanCredit is the bytes that clients' queries have scanned during this run of compaction, less those that it has spent.
	scanCredit atomic.Int64
}

func (b *background) start(s *Store) {
	var ctx context.Context
	ctx, b.cancel = context.WithCancel(context.Background())
	b.due, b.indexWanted = make(chan struct{}, 1), make(chan rate.Limit, 1)
	b.due <- struct{}{} // what the last process left to do
	b.parts.Go(func() { s.index.BuildOrder(ctx) })
	b.parts.Go(func() { s.compactWhenDue(ctx) })
	b.parts.Go(func() { s.eraseWhenDue(ctx) })
	b.parts.Go(func() { s.sortSegments(ctx) })
	b.parts.Go(func() { s.writeVersionIndexes(ctx) })
	b.parts.Go(func() { s.scrub(ctx) })
	b.parts.Go(func() { s.trimHistoryRegularly(ctx, retention.TrimInterval) })
	b.parts.Go(func() {
		// learnMarks has work after a start, and may have more once a damaged record reads again.
		for s.learnMarks(ctx) == nil && sleep(ctx, memIndexIdle) == nil {
			for _, seg := range s.segments.list() {
				seg.memIndex.releaseIfIdle()
			}
			s.rereadDamaged(ctx)
		}
	})
}

// wake lets compaction look for work, if it runs. It never blocks.
func (b *background) wake() { signal(b.due, struct{}{}) }

func signal[T any](c chan<- T, value T) {
	select {
	case c <- value:
	default:
	}
}

// stop ends what goes on and waits for it. It may be called twice, or without a start.
func (b *background) stop() {
	if b.cancel != nil {
		b.cancel()
		b.parts.Wait()
	}
}

func (s *Store) compactWhenDue(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.background.due:
		}
		err := s.compact(ctx)
		if err != nil && s.mayWork(ctx) == nil && !errors.Is(err, errNoRoomForCopy) { // that would repeat all the time
			s.log.Warn("compaction stopped, and starts again when the next segment is full or due for erasure",
				"error", err)
		}
	}
}

// newPace returns a rate limit for background work, in bytes a second.
func (s *Store) newPace(speed rate.Limit, burst int) *rate.Limiter {
	if s.options.Unpaced {
		speed = rate.Inf
	}
	return rate.NewLimiter(speed, burst)
}

// paceCompaction waits until a run of compaction may work on so many more bytes. Until the run ends, no file gets a version
// index, and each page of a query scans those files again. So the run works without a pause for as many bytes as they scan.
func (s *Store) paceCompaction(ctx context.Context, pace *rate.Limiter, bytes int) error {
	if s.background.scanCredit.Load() < int64(bytes) {
		return pace.WaitN(ctx, bytes)
	}
	s.background.scanCredit.Add(-int64(bytes))
	return ctx.Err()
}

// sleep waits for some time, or until ctx is done.
func sleep(ctx context.Context, d time.Duration) error {
	poll.Pause(ctx, d)
	return ctx.Err()
}
