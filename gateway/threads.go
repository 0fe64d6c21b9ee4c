package main

import (
	"context"
	"os"
	"runtime"
	"runtime/metrics"
	"time"

	"ringkv/hashring/poll"
)

const (
	// longRunQueue is the number of runnable goroutines from which a second thread finds enough to do.
	// With 64 clients it costs a tenth of the throughput, and with some hundred it adds as much.
	longRunQueue = 256
	// runQueueEvery is the interval at which the run queue is sampled.
	runQueueEvery = 100 * time.Millisecond
	// secondThreadFor is how long the second thread outlasts a long run queue, which comes in bursts.
	secondThreadFor = time.Second
)

// adaptThreads has Go run on one thread of two CPUs, unless its run queue is long. A request goes through
// the gateway several times, and most of the work would be to wake a thread that finds little to do.
// GOMAXPROCS in the environment takes precedence. adaptThreads returns nil when ctx is done.
func adaptThreads(ctx context.Context) error {
	if os.Getenv("GOMAXPROCS") != "" || runtime.GOMAXPROCS(0) != 2 {
		return nil
	}
	runnable := []metrics.Sample{{Name: "/sched/goroutines/runnable:goroutines"}}
	followRunQueue(ctx, func() uint64 {
		metrics.Read(runnable)
		return runnable[0].Value.Uint64()
	}, func(threads int) { runtime.GOMAXPROCS(threads) })
	return nil
}

// followRunQueue samples the length of the run queue, and sets the number of threads, until ctx is done.
func followRunQueue(ctx context.Context, length func() uint64, setThreads func(int)) {
	var busyUntil time.Time
	poll.Every(ctx, runQueueEvery, nil, func(context.Context) {
		if length() >= longRunQueue {
			busyUntil = time.Now().Add(secondThreadFor)
		}
		if time.Now().Before(busyUntil) {
			setThreads(2)
		} else {
			setThreads(1)
		}
	})
}
