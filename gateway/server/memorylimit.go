package server

import (
	"context"
	"log/slog"
	"math"
	"time"

	"ringkv/hashring/base/poll"
)

// memoryLimitInterval is how soon a running gateway notices a new limit.
const memoryLimitInterval = 10 * time.Second

// memoryTarget returns the bytes within which the gateway tries to stay: nine tenths of a memory limit. The last tenth
// is for its code and its sockets. The result is huge if the limit is 0, which means unknown.
func memoryTarget(limit int64) int64 {
	if limit == 0 {
		return math.MaxInt64
	}
	return limit / 10 * 9
}

// followMemoryLimit sends the memoryTarget of each limit that differs from the last one, until ctx is done. A limit that
// can't be read leaves the last one in force.
func followMemoryLimit(ctx context.Context, current int64, read func() int64, targets chan<- int64, log *slog.Logger) {
	poll.Every(ctx, memoryLimitInterval, nil, func(ctx context.Context) {
		limit := read()
		if limit == current || limit == 0 {
			return
		}
		current = limit
		select {
		case targets <- memoryTarget(limit):
			log.Info("the memory limit has changed", "bytes", limit)
		case <-ctx.Done():
		}
	})
}
