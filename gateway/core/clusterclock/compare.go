package clusterclock

import (
	"context"
	"math"
	"slices"
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

const (
	nodesAsked = 5 // per comparison; with this program's own clock, enough to outvote two wrong ones
	// lookEvery is the interval of comparisons while the clock is off, or has yet to be compared.
	lookEvery    = time.Second
	compareEvery = 20 * time.Second // their mean interval otherwise
	answerWait   = time.Second
	// stragglerWait is how long the other nodes have once the answers have settled the median.
	stragglerWait = 100 * time.Millisecond
	// keepFor is how long the times of several nodes count for more than a newer one of a single node.
	keepFor = time.Minute
	// minStep is the smallest step of the system clock that brings the next comparison forward. All clocks may have been
	// set together, and until then Corrected would keep the old time.
	minStep = 10 * time.Millisecond
	// resolution exceeds the amount by which a node rounds its time down.
	resolution = time.Microsecond
)

// A reference is what the nodes' clocks showed at one moment, in Unix nanoseconds.
type reference struct {
	at time.Time // when the nodes were asked, by the monotonic clock
	// witness is the id of the node that has told its time, if no other has.
	witness string
	// The lower median of their clocks and one more is that clock, kept between floor and ceiling.
	floor, ceiling int64
	upper          int64 // the floor of the upper median
}

// newReference takes bounds for the time of each node. A slow answer widens them, so it never makes a
// clock look wrong.
func newReference(at time.Time, earliest, latest []int64) *reference {
	slices.Sort(earliest)
	slices.Sort(latest)
	n := len(earliest)
	r := &reference{at: at, floor: math.MinInt64, ceiling: latest[n/2], upper: earliest[(n-1)/2]}
	if n > 1 {
		r.floor = earliest[n/2-1]
	}
	return r
}

// Run compares the clock with those of nodes, until ctx is done. It returns nil.
func (c *Clock) Run(ctx context.Context) error {
	defer close(c.ended)
	var due time.Time
	var correction time.Duration // after the last comparison
	wasOff := false
	poll.Every(ctx, lookEvery, c.wake, func(ctx context.Context) {
		defer c.wakeWaiting()
		system := c.opt.System()
		isSteady := c.disagreement(system) == 0 && (c.correctionAt(system)-correction).Abs() < minStep
		if c.IsChecked() && !wasOff && isSteady && time.Now().Before(due) {
			return
		}
		due = time.Now().Add(time.Duration((0.5 + c.opt.Random()) * float64(compareEvery)))
		if c.compare(ctx) {
			c.confirm()
			correction = c.correctionAt(c.opt.System())
		}
		offset := c.disagreement(c.opt.System())
		if offset != 0 && !wasOff {
			c.opt.Log.Warn("this machine's clock differs from those of the nodes: see ringkv status",
				"ahead", offset.Round(time.Second))
		} else if offset == 0 && wasOff {
			c.opt.Log.Info("this machine's clock agrees with the nodes again")
		}
		wasOff = offset != 0
	})
	return nil
}

// confirm takes note of a comparison that had an answer.
func (c *Clock) confirm() {
	offset := c.Offset()
	if behind := c.behind.Load(); behind != nil && offset < 0 && c.hasJumped() {
		(*behind)()
	}
	if c.confirmed.Store(int64(offset)); !c.IsChecked() {
		close(c.checked)
	}
}

// wakeWaiting ends the waits of Await.
func (c *Clock) wakeWaiting() {
	c.mu.Lock()
	defer c.mu.Unlock()
	close(c.compared)
	c.compared = make(chan struct{})
}

// compare asks some nodes for their time. It reports whether any has answered, or there is none to ask.
func (c *Clock) compare(ctx context.Context) bool {
	view := c.opt.View()
	if view == nil {
		return false
	}
	doc := view.Document()
	if len(doc.Nodes) == 1 && doc.Nodes[0].ID == c.opt.Self {
		c.reference.Store(nil)
		return true
	}
	nodes, began, system := c.choose(view), time.Now(), c.opt.System().Round(0)
	req, replies := c.request(), make(chan wire.Reply, len(nodes))
	for _, n := range nodes {
		c.opt.Peers.Send(n.ID, n.Addr, req, began.Add(answerWait), replies)
	}
	timeout := time.NewTimer(answerWait)
	defer timeout.Stop()
	var earliest, latest []int64
	hurried, last := false, ""
	for waiting := len(nodes); waiting > 0; waiting-- {
		select {
		case reply := <-replies:
			if reply.Err != nil || reply.Response.Status != wire.OK {
				continue
			}
			told := reply.Response.Version.Moment().UnixNano()
			earliest, latest = append(earliest, told-int64(time.Since(began))), append(latest, told+int64(resolution))
			last = reply.Node
			if !hurried && c.settlesMedian(system, earliest, latest, len(nodes)) {
				hurried = true
				timeout.Reset(stragglerWait + time.Since(began))
			}
		case <-timeout.C:
			waiting = 0
		case <-ctx.Done():
			return false
		}
	}
	if (c.opt.System().Sub(system) - time.Since(began)).Abs() > c.opt.MaxSkew {
		return false // if the machine was suspended meanwhile, the answers are from before that
	}
	old := c.reference.Load()
	switch n := len(earliest); {
	case n > 1:
		r := newReference(began, earliest, latest)
		if c.opt.Self == "" { // a gateway has no vote, since it often shares a node's clock
			r.floor = r.upper
		}
		c.reference.Store(r)
	case n == 1 && !c.outweighs(old, latest[0]):
		r := newReference(began, earliest, latest)
		r.witness = last
		c.reference.Store(r)
	}
	return len(earliest) > 0
}

// settlesMedian reports whether the nodes that have answered, of so many that were asked, are a majority and agree. Until
// then the others are needed, however far away they are. In a node, its own clock counts as one more.
func (c *Clock) settlesMedian(own time.Time, earliest, latest []int64, asked int) bool {
	answers, from, to := len(earliest), slices.Max(earliest), slices.Min(latest)
	if c.opt.Self != "" {
		answers, asked, from, to = answers+1, asked+1, max(from, own.UnixNano()), min(to, own.UnixNano())
	}
	return answers > asked/2 && time.Duration(from-to) < minStep
}

// outweighs reports whether r counts for more than the time that a single node has just told: it is of
// several nodes, and either that node or, for a while, the system clock agrees with it.
func (c *Clock) outweighs(r *reference, told int64) bool {
	if r == nil || r.witness != "" {
		return false
	}
	age := time.Since(r.at)
	return (time.Duration(told-r.upper)-age).Abs() <= c.opt.MaxSkew || (age <= keepFor && c.Offset() == 0)
}

// choose returns the nodes to ask, those that pass their checks first.
func (c *Clock) choose(view *placement.View) []placement.RingNode {
	nodes := view.Nodes()
	first := int(c.opt.Random() * float64(len(nodes)))
	nodes = slices.DeleteFunc(slices.Concat(nodes[first:], nodes[:first], view.Down()),
		func(n placement.RingNode) bool { return n.ID == c.opt.Self || n.Addr == "" })
	return nodes[:min(len(nodes), nodesAsked)]
}
