package jsonstore

import (
	"sync/atomic"
	"time"
)

// A clock gives each file a later time than those before it, also if the system's clock goes back.
// Otherwise the line of a deletion could seem older than that of the value.
type clock struct {
	now  func() time.Time
	last atomic.Int64 // in Unix milliseconds

	started time.Time
	uptime  func() time.Duration // returns the time since started, by the monotonic clock
}

func newClock(now func() time.Time) *clock {
	started := now()
	return &clock{now: now, started: started.Round(0),
		uptime: func() time.Duration { return now().Sub(started) }}
}

// steady returns the present without any jump ahead that the system's clock has made since the start.
func (c *clock) steady() time.Time {
	now, steady := c.now(), c.started.Add(c.uptime())
	if now.Before(steady) {
		return now
	}
	return steady
}

// next returns the present, or a time just after the last one.
func (c *clock) next() time.Time {
	for {
		last := c.last.Load()
		next := max(c.now().UnixMilli(), last+1)
		if c.last.CompareAndSwap(last, next) {
			return time.UnixMilli(next).UTC()
		}
	}
}

// observe takes in a time that a file has. Only Open calls it.
func (c *clock) observe(t time.Time) {
	c.last.Store(max(c.last.Load(), t.UnixMilli()))
}
