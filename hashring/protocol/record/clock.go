package record

import (
	"maps"
	"math/bits"
	"sync"
	"time"
)

// DefaultMaxSkew is the default of -max-clock-skew: how far apart the clocks of nodes and gateways
// may be.
const DefaultMaxSkew = 5 * time.Second

// MaxCeilingLead is how far the ceiling of a plain write may lie ahead of a replica's clock. A higher
// value spares gateways whose clock is ahead a ballot, and makes locks wait longer after a restart.
const MaxCeilingLead = 500 * time.Millisecond

// A Clock makes versions, no two of them alike. It is safe for concurrent use.
//
// Writes take theirs from Stamp, which follows the time and the key alone. History reads a version as
// a time, so a key that lies ahead must not take other keys along.
//
// Say that the computer's clock ran an hour ahead and is set right. Nodes would refuse all further
// versions for an hour. So the Clock begins again at the present time, with another Writer.
type Clock struct {
	now  func() time.Time
	skew uint64 // maximum clock skew, in HLC steps

	mu        sync.Mutex // guards what follows
	present   series     // versions of the present time
	followers followers  // versions that follow one in the future
	highest   Version    // what Next has returned or Observe was given, unless it was too far ahead
}

// NewClock returns a clock that reads the time from now. writer must be random, and of this process
// alone. maxSkew is -max-clock-skew.
func NewClock(now func() time.Time, writer uint64, maxSkew time.Duration) *Clock {
	return &Clock{now: now, skew: hlcOf(maxSkew), present: series{writer: writer},
		followers: followers{writer: bits.Reverse64(renamed(writer))}}
}

// Now returns the time by which the clock goes.
func (c *Clock) Now() time.Time { return c.now() }

// Stamp returns a version of the present time, or one just after `after` if that is later. Such a
// version has no effect on later calls.
func (c *Clock) Stamp(after Version) Version {
	wall := hlc(c.now())
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stampLocked(after, wall)
}

func (c *Clock) stampLocked(after Version, wall uint64) Version {
	if v := c.present.next(wall, wall+c.skew); v.HLC > after.HLC {
		return v
	}
	return c.followers.next(after.HLC, wall)
}

// Next returns a version after `after`, and after every version that Next has returned or Observe has
// been given, except those that are too far ahead. It is for a ballot that has to pass versions which a
// node has forgotten.
func (c *Clock) Next(after Version) Version {
	wall := hlc(c.now())
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.highest.HLC > wall+c.skew+maxStride {
		c.highest = Version{}
	}
	v := c.stampLocked(Later(after, c.highest), wall)
	if after.HLC <= wall+c.skew {
		c.highest = v
	}
	return v
}

// Observe makes the versions of Next later than v, unless v is too far ahead.
func (c *Clock) Observe(v Version) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if v.HLC > c.highest.HLC && v.HLC <= hlc(c.now())+c.skew {
		c.highest = v
	}
}

// A series is versions in order, until it begins again under another name.
type series struct{ last, writer uint64 }

// next returns the next version, from `from` on. If that is beyond limit, the series begins again.
func (s *series) next(from, limit uint64) Version {
	if s.last >= limit {
		s.last, s.writer = 0, renamed(s.writer)
	}
	s.last = max(s.last+1, from)
	return Version{s.last, s.writer}
}

// followers are the versions that follow others in the future. They are in no order, so it takes a
// table to give none of them twice.
type followers struct {
	writer uint64
	last   map[uint64]uint64 // the highest HLC given in each millisecond
	floor  uint64            // milliseconds before this one have been removed from last
	count  uint64            // versions given so far
}

const (
	maxFollowed = 1 << 14 // milliseconds in the table
	// maxStride is how many steps a follower may skip. Gateways that follow the same version would
	// otherwise always collide.
	maxStride = 128
)

// next returns a version shortly after the HLC `after`.
func (f *followers) next(after, wall uint64) Version {
	if len(f.last) >= maxFollowed {
		f.floor = max(f.floor, wall>>stepBits)
		maps.DeleteFunc(f.last, func(ms, _ uint64) bool { return ms < f.floor })
		if len(f.last) >= maxFollowed/2 {
			f.beginAgain()
		}
	}
	if f.last == nil {
		f.last = map[uint64]uint64{}
	}
	if after>>stepBits < f.floor { // the time has gone back
		f.beginAgain()
	}
	f.count++
	at := after + 1 + renamed(f.writer+f.count)%maxStride
	for at <= f.last[at>>stepBits] {
		at = f.last[at>>stepBits] + 1
	}
	f.last[at>>stepBits] = at
	return Version{at, f.writer}
}

func (f *followers) beginAgain() {
	clear(f.last)
	f.writer, f.floor = renamed(f.writer), 0
}

// renamed returns the next name of a writer, as random as its last one (the finalizer of
// SplitMix64).
func renamed(writer uint64) uint64 {
	z := writer + 0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// TooFarAhead reports whether v is more than maxSkew ahead of both now and base, the version that v
// follows. So the successor of a stored version is never too far ahead.
func TooFarAhead(v, base Version, now time.Time, maxSkew time.Duration) bool {
	limit := max(hlc(now), base.HLC) + hlcOf(maxSkew)
	return v.HLC > limit
}

// TooFarAhead reports whether v lies further ahead of this clock and of base than any ceiling that a
// node with an allowed skew can have.
func (c *Clock) TooFarAhead(v, base Version) bool {
	return v.HLC > max(hlc(c.now()), base.HLC)+2*c.skew+hlcOf(MaxCeilingLead)
}

func hlc(t time.Time) uint64 {
	part := uint64(t.Nanosecond()%1e6) << stepBits / 1e6
	return uint64(max(t.UnixMilli(), 0))<<stepBits + part
}

func hlcOf(d time.Duration) uint64 { return uint64(d.Milliseconds()) << stepBits }
