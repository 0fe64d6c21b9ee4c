package record

import (
	"math/bits"
	"slices"
	"sync"
	"time"
)

// DefaultMaxSkew is the default of -max-clock-skew: how far apart the clocks of nodes and gateways
// may be.
const DefaultMaxSkew = 5 * time.Second

// A Clock makes versions, no two of them alike, each later than the one before. It is safe for
// concurrent use.
//
// There is one exception. Say that the computer's clock ran an hour ahead and is set right. Nodes
// would refuse all further versions for an hour. So the Clock begins again at the present time,
// with another Writer.
type Clock struct {
	now  func() time.Time
	skew uint64 // maximum clock skew, in HLC steps

	mu   sync.Mutex // guards what follows
	near series     // ordinary versions
	far  series     // successors of versions that lie too far ahead

	leads []uint64 // the times that Lead has returned and near may not have reached, sorted
}

// NewClock returns a clock that reads the time from now. writer must be random, and of this process
// alone. A version from elsewhere that is more than maxSkew ahead doesn't push the clock forward,
// so that one runaway clock can't drag the others along.
func NewClock(now func() time.Time, writer uint64, maxSkew time.Duration) *Clock {
	return &Clock{now: now, skew: hlcOf(maxSkew),
		near: series{writer: writer}, far: series{writer: ^writer}}
}

// Next returns a version after `after` and after every version this clock has returned.
//
// A key whose newest version is too far ahead must stay writable. Its next version comes from a
// second series, which leaves all other keys alone. Versions of that series are in order only if
// the versions that they follow are no further apart than the allowed skew.
func (c *Clock) Next(after Version) Version {
	wall := hlc(c.now())
	c.mu.Lock()
	defer c.mu.Unlock()
	s := &c.near
	if after.HLC > wall+c.skew {
		s = &c.far // has its own writer, since near reaches the same numbers one day
	}
	return s.next(max(wall, after.HLC+1), max(wall, after.HLC)+c.skew)
}

// Lead returns a version just after `after` and the clock's own time, without pushing the clock
// there. These versions are in no order, and share a Writer that those of Next don't have.
func (c *Clock) Lead(after Version) Version {
	c.mu.Lock()
	defer c.mu.Unlock()
	reached, _ := slices.BinarySearch(c.leads, c.near.last+1)
	c.leads = c.leads[reached:]
	at := max(after.HLC, c.near.last) + 1
	i, _ := slices.BinarySearch(c.leads, at)
	for ; i < len(c.leads) && c.leads[i] == at; i++ {
		at++
	}
	c.leads = slices.Insert(c.leads, i, at)
	return Version{at, bits.Reverse64(renamed(c.near.writer))}
}

// Observe pushes the clock to v, so that the next version is later, unless v is too far ahead.
func (c *Clock) Observe(v Version) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// Most versions are older, which saves reading the time.
	if v.HLC > c.near.last && v.HLC <= hlc(c.now())+c.skew {
		c.near.last = v.HLC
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

func hlc(t time.Time) uint64 {
	part := uint64(t.Nanosecond()%1e6) << stepBits / 1e6
	return uint64(max(t.UnixMilli(), 0))<<stepBits + part
}

func hlcOf(d time.Duration) uint64 { return uint64(d.Milliseconds()) << stepBits }
