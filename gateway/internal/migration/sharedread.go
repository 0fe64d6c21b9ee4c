package migration

import (
	"context"
	"sync/atomic"

	"ringkv/gateway/internal/patience"
)

// A sharedRead lets concurrent requests share one read, so a gateway has at most one in flight, however busy it is.
// Unlike with singleflight, no request gets the result of a read that began before its call.
type sharedRead struct {
	begun atomic.Uint64 // number of reads that have begun
	turn  chan struct{} // held during a read; guards err
	err   error         // result of the latest read
}

func newSharedRead() *sharedRead { return &sharedRead{turn: make(chan struct{}, 1)} }

// do returns the result of read, which needs a timeout of its own. It gets no patience, since some of the requests
// may have none.
func (s *sharedRead) do(ctx context.Context, read func(context.Context) error) error {
	before := s.begun.Load()
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return notReady("the request ended while it waited for the table of folders")
	}
	if s.begun.Load() == before {
		s.begun.Add(1)
		s.err = read(patience.With(context.WithoutCancel(ctx), 0))
	}
	return s.err
}
