// Package clusterclock keeps one wrong clock from dating writes, and from expiring keys. Each program
// compares its system clock with those of some nodes. While it is off by more than -max-clock-skew, the
// program goes by their time, and reports itself.
//
//	n1 14:05:00    n2 14:05:00    n3 tomorrow 14:05:00    ──►    n3 uses the median, 14:05:00
//
// Of two middle values the earlier one counts, since a time that is too late deletes keys early. The
// nodes' times are carried forward by the monotonic clock, so a jump of the system clock is corrected
// from its first moment on.
//
// Smaller differences aren't reported, but the timestamps of writes are corrected for them, too: see
// Clock.Corrected. This is no replacement for NTP. Start reading at Clock.Now.
package clusterclock

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// Peers carries requests to nodes, as wire.Pool does.
type Peers interface {
	Send(node, addr string, req *wire.Request, deadline time.Time, to chan<- wire.Reply)
}

// Options are what a Clock is made from. View and Peers are required.
type Options struct {
	Name    string                 // names this program in reports, such as "node n1"
	Self    string                 // id of the local node; empty in a gateway
	View    func() *placement.View // returns nil until a placement is known
	Peers   Peers
	MaxSkew time.Duration    // -max-clock-skew; default record.DefaultMaxSkew
	System  func() time.Time // the system clock; default time.Now
	Random  func() float64   // in [0,1), for jitter and the choice of nodes; default math/rand/v2
	Log     *slog.Logger     // default: no logging
	Metrics prometheus.Registerer
}

// A Clock is the time of one program. Run it once. Everything else is safe for concurrent use.
type Clock struct {
	opt       Options
	reference atomic.Pointer[reference] // nil until a node has told its time
	confirmed atomic.Int64              // Offset at the end of the last comparison that had an answer
	behind    atomic.Pointer[func()]    // see WhenBehind
	checked   chan struct{}             // closed once a comparison has had an answer
	wake      chan struct{}             // asks Run for a comparison
	ended     chan struct{}             // closed when Run returns

	mu       sync.Mutex         // guards the rest
	compared chan struct{}      // closed at the end of the next comparison
	reports  map[string]noticed // wrong clocks that other programs have reported, by Clock.signature
}

// New returns a Clock that goes by the system clock until Run has compared it.
func New(opt Options) *Clock {
	opt.MaxSkew = cmp.Or(opt.MaxSkew, record.DefaultMaxSkew)
	opt.Log = cmp.Or(opt.Log, slog.New(slog.DiscardHandler))
	if opt.System == nil {
		opt.System = time.Now
	}
	if opt.Random == nil {
		opt.Random = rand.Float64
	}
	c := &Clock{opt: opt, checked: make(chan struct{}), wake: make(chan struct{}, 1),
		ended: make(chan struct{}), compared: make(chan struct{}), reports: map[string]noticed{}}
	promauto.With(opt.Metrics).NewGaugeFunc(prometheus.GaugeOpts{Name: "ringkv_clock_offset_seconds",
		Help: "How far the system clock is ahead of the nodes' median, or behind it if negative. 0 while " +
			"it is within -max-clock-skew.",
	}, func() float64 { return c.disagreement(c.opt.System()).Seconds() })
	return c
}

// Now returns the system clock's time, or the cluster's if the two differ by more than the allowed skew.
func (c *Clock) Now() time.Time {
	now := c.opt.System()
	if offset := c.offsetAt(now); offset != 0 {
		return now.Add(-offset)
	}
	return now
}

// Corrected is Now, less any smaller offset from the nodes' median that the last comparison has proven. Writes get their
// timestamps from it, so that their order doesn't depend on who has made them. It may step back at each comparison, so
// a replica goes by Now.
func (c *Clock) Corrected() time.Time {
	now := c.opt.System()
	return now.Add(-c.correctionAt(now))
}

// correctionAt returns how far the system clock is ahead of Corrected.
func (c *Clock) correctionAt(system time.Time) time.Duration {
	r := c.reference.Load()
	if r == nil {
		return 0
	}
	floor := r.floor
	if c.opt.Self == "" { // the median is that of the nodes alone, so that it is the same for all gateways
		floor = r.upper
	}
	own := system.UnixNano() - int64(time.Since(r.at))
	if offset := time.Duration(own - min(max(own, floor), r.ceiling)); offset.Abs() <= c.opt.MaxSkew {
		return offset
	}
	return c.offsetAt(system)
}

// Offset returns how far the system clock is ahead of Now.
func (c *Clock) Offset() time.Duration { return c.offsetAt(c.opt.System()) }

func (c *Clock) offsetAt(system time.Time) time.Duration {
	r := c.reference.Load()
	if r == nil {
		return 0
	}
	own := system.UnixNano() - int64(time.Since(r.at))
	if offset := time.Duration(own - min(max(own, r.floor), r.ceiling)); offset.Abs() > c.opt.MaxSkew {
		return offset
	}
	return 0
}

// disagreement is offsetAt, but also counts a clock that is behind that of a single node.
func (c *Clock) disagreement(system time.Time) time.Duration {
	if r := c.reference.Load(); r != nil && r.witness != "" {
		if offset := system.Sub(time.Unix(0, r.upper)) - time.Since(r.at); offset < -c.opt.MaxSkew {
			return offset
		}
	}
	return c.offsetAt(system)
}

// Latest is Now, or the nodes' time if that is later by however little. A ttl counts from there, so
// that the nodes don't end it early.
func (c *Clock) Latest() time.Time {
	now := c.Now()
	if r := c.reference.Load(); r != nil {
		if theirs := time.Unix(0, r.upper).Add(time.Since(r.at)); theirs.After(now) {
			return theirs
		}
	}
	return now
}

// Await returns once Now can be relied on. It waits after the start, and after a jump, which may as well be
// that of a machine that was suspended. The error says that too few nodes answer to tell which time is right.
// There is none if no node has answered since the start: requests then fail for lack of a quorum.
func (c *Clock) Await(ctx context.Context) error {
	if c.IsChecked() && c.confirmed.Load() == 0 && c.Offset() == 0 { // the usual case reads the clock once
		return nil
	}
	if !c.IsChecked() || c.hasJumped() {
		c.awaitComparison(ctx)
	}
	if c.hasJumped() { // that comparison may have begun before the jump
		c.awaitComparison(ctx)
	}
	offset := c.Offset()
	if offset != 0 && c.hasJumped() {
		return fmt.Errorf("the clock of %s has jumped by %v, or its machine was suspended, and no node has told "+
			"its time since: see ringkv status", c.opt.Name, offset.Round(time.Second))
	}
	if r := c.reference.Load(); offset != 0 && r != nil && r.witness != "" {
		return fmt.Errorf("the clock of %s is %v ahead of that of node %s, and no other node tells its time: "+
			"set the wrong one right", c.opt.Name, offset.Round(time.Second), r.witness)
	}
	return nil
}

// hasJumped reports whether the system clock has been set since the last comparison that had an answer.
func (c *Clock) hasJumped() bool {
	return (c.Offset() - time.Duration(c.confirmed.Load())).Abs() > c.opt.MaxSkew
}

func (c *Clock) awaitComparison(ctx context.Context) {
	c.mu.Lock()
	compared := c.compared
	c.mu.Unlock()
	poll.Wake(c.wake)
	select {
	case <-compared:
	case <-c.ended:
	case <-ctx.Done():
	}
}

// WhenBehind has f called whenever a comparison finds the system clock newly behind the cluster's time. That
// need not be the first one, since the word of a single node corrects no such clock. f must not block.
func (c *Clock) WhenBehind(f func()) {
	c.behind.Store(&f)
	if c.Offset() < 0 {
		f()
	}
}

// IsChecked reports whether a comparison has had an answer. Before that, Now is the system clock.
func (c *Clock) IsChecked() bool {
	select {
	case <-c.checked:
		return true
	default:
		return false
	}
}

// WhenChecked returns a task that runs task once Now can be relied on. It is for tasks that delete or
// write by the time.
func (c *Clock) WhenChecked(task func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-c.checked:
			return task(ctx)
		case <-ctx.Done():
			return nil
		}
	}
}
