package watch

import (
	"time"

	"ringkv/hashring/placement"
)

// This file limits how often a busy folder is read. Each read of a folder asks all nodes, so without the limit its
// messages would grow with the cluster.

const (
	nodesPerInterval = 3           // a busy folder's interval grows by readEvery for every so many nodes
	maxBusyInterval  = time.Second // the longest that a change of a busy folder waits for its read

	// burstReads is how many reads in a row a folder gets before it counts as busy. The first read of a topic takes
	// one, and a lone change takes two if a replica reports late.
	burstReads = 4
)

// busyInterval returns the time between two reads of a folder that keeps changing and has one client. view may be nil.
func busyInterval(view *placement.View) time.Duration {
	if view == nil {
		return readEvery
	}
	return min(readEvery*time.Duration(len(view.Document().Nodes))/nodesPerInterval, maxBusyInterval)
}

// A pacer is a token bucket for the reads of one folder. The zero value is full. Unlike a rate.Limiter it never runs
// into debt, so no pause is longer than the present interval, however the number of clients has changed.
type pacer struct {
	tokens   float64
	lastRead time.Time
}

// next takes a token for a read that begins now, and returns the time until there is another token. The bucket gains
// one in each interval.
func (p *pacer) next(now time.Time, interval time.Duration) time.Duration {
	gained := float64(now.Sub(p.lastRead)) / float64(max(interval, 1))
	p.tokens, p.lastRead = max(min(p.tokens+gained, burstReads)-1, 0), now
	return time.Duration(max(1-p.tokens, 0) * float64(interval))
}
