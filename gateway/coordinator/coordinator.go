// Package coordinator implements quorum replication: it reads and writes a key on its replicas,
// with hedged requests and read repair. Each key is linearizable: all clients see its writes in one
// order, and nobody reads anything older than what was acknowledged.
//
// N replicas hold a key. A write needs W of them, a read asks R. Here N=3, W=R=2:
//
//	PUT   all healthy? --yes--> WRITE v --2 accept--------------------------------> 200
//	        | no                  |- rejected, nobody can have seen v --> WRITE a higher version
//	        '--> READ --> WRITE   |- rejected, not certain --> see what the key holds (*)
//	                              '- no answer ----------------------------> 504 outcome unknown
//	GET   READ --2 hold the newest--> 200     else WRITE BACK (read repair) --2 accept--> 200
//	If-*  PREPARE --condition holds--> ACCEPT the new value --2 accept--> 200
//	              '-it doesn't-------> ACCEPT what is there --2 accept--> 412
//
// The last two lines are compare-and-set by Paxos, one instance for each key (CASPaxos). (*) also
// goes this way: it accepts what is there.
//
// The package knows nothing of HTTP, Consul or sockets. Start reading at Put in write.go. All
// operations are made of rounds, see round.go; lists are in list.go, and admission control is in
// admit.go. Ballots are in change.go, waiting for others' in contention.go, and waiting for stalled
// nodes in stall.go. node/README.md says why this is right.
package coordinator

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/gateway/limits"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
)

// Peers carries requests to nodes.
type Peers interface {
	// Send puts req on its way to the node and returns at once. Exactly one Reply is sent to `to`,
	// which has room for it. A reply may come later than the deadline.
	Send(node, addr string, req *wire.Request, deadline time.Time, to chan<- wire.Reply)
	// Silent reports whether the node has recently left requests unanswered.
	Silent(node string) bool
}

// Options are a Coordinator's settings. Zero fields mean the defaults that stand beside them.
type Options struct {
	Replicas    int           // N: copies of each key; default 3
	WriteQuorum int           // W: replicas that must accept a write; default: a majority
	Timeout     time.Duration // limit for one operation and its retries, but see timing; default 2 s
	// HedgeAfter is how long replies may take before more replicas are asked; 15 ms. Raising it
	// saves requests while nodes are slow, and costs as much latency while one of them hangs.
	HedgeAfter time.Duration
	Self       string         // id of the local node, which is asked first; empty in a gateway
	Random     func() float64 // source of jitter in [0,1); default: math/rand/v2
	Metrics    *Metrics       // default: metrics that aren't registered anywhere
	Limits     *limits.Set    // where limits are declared; may be nil
	// Only, if given, says of which slots nodes look after: lists leave out the others. It is for
	// simulations, see package replica.
	Only func(slot int) bool
}

// A Coordinator is safe for concurrent use.
type Coordinator struct {
	view   func() *placement.View
	peers  Peers
	clock  *record.Clock
	opt    Options
	timing timing

	refused    recentNodes // nodes that couldn't store something: their disk is full, say
	catchingUp recentNodes // nodes that recently had yet to copy keys that they were asked for
	full       fullDisks

	queues
	listed  atomic.Uint32 // counts lists, to rotate the nodes that are asked
	latches latches
	hot     contendedKeys // the keys that are read before a ballot
	rounds  sync.Pool     // finished *round values, for reuse

	transactions seenTransactions

	latchWait *limits.Limit             // reports timeouts while waiting for a key's latch
	queuedAt  atomic.Pointer[time.Time] // when an operation last waited for admission; nil if never
}

// New returns a Coordinator. view says who holds what, and returns nil while nobody knows. clock
// makes the versions.
func New(view func() *placement.View, peers Peers, clock *record.Clock, opt Options) (*Coordinator, error) {
	opt.Replicas = cmp.Or(opt.Replicas, 3)
	opt.Timeout = cmp.Or(opt.Timeout, 2*time.Second)
	opt.HedgeAfter = cmp.Or(opt.HedgeAfter, 15*time.Millisecond)
	if opt.Random == nil {
		opt.Random = rand.Float64
	}
	if opt.Metrics == nil {
		opt.Metrics = NewMetrics(nil)
	}
	if opt.Only == nil {
		opt.Only = func(int) bool { return true }
	}
	if err := CheckQuorums(opt.Replicas, opt.WriteQuorum); err != nil {
		return nil, err
	}
	c := &Coordinator{view: view, peers: peers, clock: clock, opt: opt, timing: newTiming(opt),
		latches: latches{byKey: map[string]*latch{}}, queues: newQueues(opt.Limits, opt.Timeout)}
	c.latchWait = opt.Limits.Declare("hot_key_wait", int(c.timing.latchWait.Milliseconds()),
		"milliseconds that a write waits for earlier ones of its key", "spread conditional writes over more keys")
	return c, nil
}

// CheckQuorums says what is wrong with N and W, in terms of the flags that set them. W may be 0 for
// a majority.
func CheckQuorums(n, w int) error {
	switch {
	case n < 1:
		return fmt.Errorf("-replicas %d: want at least 1", n)
	case w > n:
		return fmt.Errorf("-write-quorum %d exceeds -replicas %d", w, n)
	case w != 0 && w < majority(n): // nodes and other gateways read from majorities
		return fmt.Errorf("-write-quorum %d is no majority of -replicas %d: want at least %d, "+
			"or reads would miss acknowledged writes", w, n, majority(n))
	}
	return nil
}

func majority(n int) int { return n/2 + 1 }

// quorum returns how many of n replicas must hold the same for a read, which asks as many. That is a
// majority while the cluster has fewer nodes than copies. For writes, see attempt.needs.
func (c *Coordinator) quorum(n int) int {
	if n != c.opt.Replicas {
		return majority(n)
	}
	return cmp.Or(c.opt.WriteQuorum, majority(n)) // a read needs W answers to show that W replicas agree
}

var (
	// ErrNoRing: nobody knows yet who holds what.
	ErrNoRing = errors.New("no_ring")
	// ErrQuorumUnavailable: too few replicas can answer. A write is not acknowledged.
	ErrQuorumUnavailable = errors.New("quorum_unavailable")
	// ErrOverloaded: replicas refuse because too much is waiting already.
	ErrOverloaded = errors.New("overloaded")
	// ErrOutcomeUnknown: a write may have happened, or may still.
	ErrOutcomeUnknown = errors.New("outcome_unknown")
	// ErrPreconditionFailed: the condition of a write doesn't hold. Nothing was changed.
	ErrPreconditionFailed = errors.New("precondition_failed")
)

// An Error says why an operation failed. errors.Is finds the error above that it wraps.
type Error struct {
	Err      error  // one of this package's sentinel errors
	NoEffect bool   // nothing was stored anywhere, and nothing will be
	Detail   string // a sentence for people: what each node answered

	Present record.Version // with ErrPreconditionFailed: version of the current value, zero if none
}

func (e *Error) Error() string { return fmt.Sprintf("%v: %s", e.Err, e.Detail) }

func (e *Error) Unwrap() error { return e.Err }
