package retention

import (
	"sync/atomic"
	"time"
)

// A Clock dates files. It gives each a later time than those before it, even if the wall clock goes
// back. Otherwise the line of a deletion could seem older than that of the value.
type Clock struct {
	now  func() time.Time
	last atomic.Int64 // the latest time given out or observed, in Unix milliseconds

	started time.Time
	uptime  func() time.Duration // returns the time since started, by the monotonic clock
}

// NewClock returns a clock that reads the wall clock by calling now.
func NewClock(now func() time.Time) *Clock {
	started := now()
	return &Clock{now: now, started: started.Round(0),
		uptime: func() time.Duration { return now().Sub(started) }}
}

// steady returns the present without any jump ahead that the wall clock has made since the start.
func (c *Clock) steady() time.Time {
	now, steady := c.now(), c.started.Add(c.uptime())
	if now.Before(steady) {
		return now
	}
	return steady
}

// A Stamp is a time whose age Archive.Age tells, also if the clock that gave it was far ahead.
type Stamp struct {
	time time.Time
	seen time.Duration // the uptime at which it was made
}

// Stamp returns the stamp of a time that is past.
func (c *Clock) Stamp(t time.Time) Stamp { return Stamp{t.Round(0), c.uptime()} }

// latest returns the latest time that was given out or observed.
func (c *Clock) latest() time.Time { return time.UnixMilli(c.last.Load()).UTC() }

// Next returns the present, or a time just after the last one.
func (c *Clock) Next() time.Time {
	for {
		last := c.last.Load()
		next := max(c.now().UnixMilli(), last+1)
		if c.last.CompareAndSwap(last, next) {
			return time.UnixMilli(next).UTC()
		}
	}
}

// Observe makes Next return times after t, which was found on disk. Call it only while the store
// opens.
func (c *Clock) Observe(t time.Time) {
	c.last.Store(max(c.last.Load(), t.UnixMilli()))
}
