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

// A register is an operation on one key, which it reads and writes by quorum rounds.
type register struct {
	call
	key    string
	author record.Author          // the client whose tag is in the versions of the operation; nil for none
	from   func(node string) bool // selects the nodes that may be asked; nil for all

	set      *placement.ReplicaSet // only replies of this set's epoch count towards a quorum
	replicas []placement.Replica   // members of set, in ring order
	w        int                   // replicas that a read asks, and that must hold what it returns
	down     []string              // replicas that fail their checks and failed once here; not retried

	highestSeen record.Version // of what replicas have reported; a new version must exceed it
	ceiling     record.Version // named by reads; zero for none, or once a replica has refused it
	maybeStored bool           // the client's write is, or may be, on some disk
	prepared    time.Time      // start of the latest ballot
	ballotTime  time.Duration  // how long the last preempted ballot had run; 0 if none was
	met         *firstSeen     // the last transaction that was in the way
	ownIntent   record.Version // the latest ballot of an acquisition, for which its own reads don't wait

	admitted            *limits.Queue // in which the operation holds a permit; nil if none
	fullFirst           bool          // see orderByRoom
	renewed             bool          // see renewUnderOverload
	latch, writeBarrier *latch        // the key's latch, while the operation holds it or its barrier
	bypassLatch         bool          // the holder of the latch may be waiting for the caller
}

// begin starts an operation on key.
func (c *Coordinator) begin(ctx context.Context, key string) (*register, error) {
	o := &register{call: c.newCall(ctx), key: key}
	if o.enter(nil); o.set == nil {
		return nil, noRing()
	}
	return o, nil
}

// writeRate is how many bytes a second of a large value are brought to the disks at least. Others
// may stand before it. Without that time, many large writes at once would end in doubt.
const writeRate = 1 << 20

// enter takes the replica set of the key from the current view, and learns who is passing. If a
// replica has named a later epoch than the view's, enter takes that.
func (o *register) enter(told *placement.ReplicaSet) {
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

// contend is call.consult for a key. The operation holds no permit and no write barrier while it waits.
func (o *register) contend(seen conflict) action {
	seen.took, seen.latched = o.ballotTime, o.latch != nil
	act, wait := o.consult(seen)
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
func (o *register) pause() result {
	if o.contend(conflict{kind: missedQuorum}) == retry {
		return again
	}
	return gaveUp
}

// candidates returns the replicas that pass their checks. Those likely to answer soon come first.
// The reserve is asked only if the others are too few, or fail: Consul doesn't recommend those
// replicas, but they may serve all the same.
func (o *register) candidates() (passing, reserve []placement.Replica) {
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
	o.orderByRoom(good)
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
