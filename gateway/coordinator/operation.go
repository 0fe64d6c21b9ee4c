package coordinator

import (
	"context"
	"slices"
	"sync"
	"time"

	"ringkv/gateway/limits"
	"ringkv/gateway/record"
	"ringkv/hashring/placement"
	"ringkv/hashring/poll"
)

// An operation is one read or write from its first request to its answer. One goroutine owns it.
type operation struct {
	c        *Coordinator
	ctx      context.Context
	key      string
	began    time.Time
	deadline time.Time
	renewed  bool          // the deadline was extended: see renewUnderOverload
	admitted *limits.Queue // admission queue in which the operation holds a place; nil if none

	contender
	author record.Author // the client whose tag is in the versions of the operation; nil for none

	set      *placement.ReplicaSet  // only replies of this set's epoch count towards a quorum
	replicas []placement.Replica    // members of set, in ring order
	w        int                    // replicas that a read asks, and that must hold what it returns
	from     func(node string) bool // selects the nodes that may be asked; nil for all

	intent      *Intent        // the operation's ballots are intents; nil if they aren't
	bypassLatch bool           // the holder of the latch may be waiting for the caller
	barrier     record.Version // a ceiling that kept the last intent from its quorum
	waitedOut   bool           // the operation has waited for the time of a barrier
	led         record.Version // the last ballot that was put ahead of the clock to pass a barrier
	ceiling     record.Version // named by reads; zero for none, or once a replica has refused it
	limit       record.Version // the ceiling of the read that found no lock, which binds the write
	reserved    record.Version // a version for the write that was made before the read

	transaction record.Version // the ballot that a member of a transaction prepares; else zero
	met         *firstSeen     // the transaction for which the operation has paused last
	forgotten   record.Version // the last one whose decision it has found deleted

	above      record.Version // highest version that replicas reported; a new one must exceed it
	mayBeThere bool           // the client's write is, or may be, on some disk
	overloaded bool           // a replica reported overload in this round, or its queue was full
	timedOut   bool           // a round has ended at the deadline
	contended  bool           // concurrent writes of the key interfered
	down       []string       // replicas that fail their checks and failed once here; not retried
	errs       replicaErrors  // the last failure of each replica

	latch        *latch        // the key's latch, while this operation holds it
	writeBarrier *latch        // the same, while it holds the write barrier
	prepared     time.Time     // start of the operation's latest ballot
	ballotTime   time.Duration // how long the last rejected ballot had run; 0 if none was rejected
}

// begin starts an operation on key.
func (c *Coordinator) begin(ctx context.Context, key string) (*operation, error) {
	now := time.Now()
	o := &operation{c: c, ctx: ctx, key: key, began: now}
	o.extendDeadline(now, c.timing.timeout)
	if o.enter(nil); o.set == nil {
		return nil, &Error{Err: ErrNoRing, NoEffect: true,
			Detail: "no nodes are known yet: wait until they pass checks, or see /health-check"}
	}
	return o, nil
}

// extendDeadline gives the operation at least so much time from a moment on, within its context's.
func (o *operation) extendDeadline(from time.Time, timeout time.Duration) {
	if d := from.Add(timeout); d.After(o.deadline) {
		o.deadline = d
	}
	if d, ok := o.ctx.Deadline(); ok && d.Before(o.deadline) {
		o.deadline = d
	}
}

// allowToFinish gives a write that has been sent half a timeout from now, until restore is called.
// Without it, a write that got the latch at the last moment would end as unknown.
func (o *operation) allowToFinish() (restore func()) {
	deadline := o.deadline
	o.extendDeadline(time.Now(), o.c.timing.finishWrite)
	return func() { o.deadline = deadline }
}

// writeRate is how many bytes a second of a large value are brought to the disks at least. Others
// may stand before it. Without that time, many large writes at once would end in doubt.
const writeRate = 1 << 20

// enter takes the replica set of the key from the current view, and learns who is passing. If a
// replica has named a later epoch than the view's, enter takes that.
func (o *operation) enter(told *placement.ReplicaSet) {
	view := o.c.view()
	if view == nil {
		return
	}
	slot := view.Slot(o.key)
	set, replicas := view.ReplicaSet(slot), view.Replicas(slot)
	for _, other := range []*placement.ReplicaSet{o.set, told} {
		if other != nil && other.Epoch > set.Epoch {
			set, replicas = other, view.Locate(other)
		}
	}
	if len(replicas) == 0 {
		return
	}
	o.set, o.replicas = set, replicas
	o.w = o.c.quorum(len(replicas))
}

// contend asks the contention policy what to do, and waits as long as that says. It holds no permit and no
// write barrier meanwhile.
func (o *operation) contend(seen conflict) action {
	seen.took, seen.latched = o.ballotTime, o.latch != nil
	seen.left, seen.jitter = time.Until(o.deadline), o.c.opt.Random()
	act, wait := o.next(&o.c.timing, seen)
	if act == retry {
		o.leave()
		o.releaseBarrier()
		poll.Pause(o.ctx, wait)
		o.enter(nil)
	}
	if o.ctx.Err() != nil {
		return giveUp
	}
	return act
}

// pause backs off after a round has missed its quorum. It returns again or gaveUp.
func (o *operation) pause() result {
	if o.contend(conflict{kind: missedQuorum}) == retry {
		return again
	}
	return gaveUp
}

// candidates returns the replicas that pass their checks. Those likely to answer soon come first.
// The reserve is asked only if the others are too few, or fail: Consul doesn't recommend those
// replicas, but they may serve all the same.
func (o *operation) candidates() (passing, reserve []placement.Replica) {
	good := make([]placement.Replica, 0, len(o.replicas))
	var catchingUp, silent []placement.Replica
	for _, replica := range o.replicas {
		switch {
		case replica.Addr == "":
			o.errs.add(nodeDown, replica.ID, "is not registered in Consul")
		case slices.Contains(o.down, replica.ID): // the reason is already in o.errs
		case o.from != nil && !o.from(replica.ID):
			o.errs.add(nodeDown, replica.ID, "can't be watched now")
		case !replica.Passing:
			o.errs.add(nodeDown, replica.ID, "is not passing its check")
			if o.c.peers.Silent(replica.ID) {
				reserve = append(reserve, replica)
			} else {
				reserve = slices.Insert(reserve, 0, replica)
			}
		case o.c.peers.Silent(replica.ID):
			silent = append(silent, replica)
		case o.c.catchingUp.has(replica.ID):
			catchingUp = append(catchingUp, replica)
		case replica.ID == o.c.opt.Self:
			good = slices.Insert(good, 0, replica)
		default:
			good = append(good, replica)
		}
	}
	return append(append(good, catchingUp...), silent...), reserve
}

// fill moves as many replicas from the reserve to the others as need be to have so many of them.
func fill(need int, replicas, reserve []placement.Replica) (first, rest []placement.Replica) {
	more := min(max(need-len(replicas), 0), len(reserve))
	return append(replicas, reserve[:more]...), reserve[more:]
}

const (
	// refusedTime is how long puts ask first after a replica couldn't store something.
	refusedTime = 5 * time.Second
	// catchUpTime is how long a node is asked last after it had to copy what it was asked for. The
	// other replicas have most keys at hand. Then one request finds out whether it still has to.
	catchUpTime = time.Second
)

// recentNodes remembers nodes for a while. It is safe for concurrent use.
type recentNodes struct {
	until sync.Map // expiry time.Time of each entry, by node id
}

func (r *recentNodes) add(node string, ttl time.Duration) { r.until.Store(node, time.Now().Add(ttl)) }

func (r *recentNodes) has(node string) bool {
	until, ok := r.until.Load(node)
	return ok && time.Now().Before(until.(time.Time))
}
