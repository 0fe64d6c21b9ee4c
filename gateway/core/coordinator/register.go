package coordinator

import (
	"context"
	"slices"
	"sync"
	"time"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/distance"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// A register is the state of one operation on one key, which it reads and writes in quorum rounds.
type register struct {
	call
	key        string
	author     record.Author          // the client whose tag (a random ID) goes into new versions; nil for none
	nodeFilter func(node string) bool // selects the nodes that may be asked; nil for all

	set        *placement.ReplicaSet // only replies of this set's epoch count towards a quorum
	replicas   []placement.Replica   // members of set, in ring order
	quorumSize int                   // how many replicas a read asks, and how many must hold its result
	down       []string              // unhealthy replicas that have failed a request; they aren't asked again
	// firstReplica is the index in replicas, modulo their number, of the replica to ask first. Only reads set it.
	firstReplica int

	highestSeen record.Version // highest version or ballot that replicas reported; a new version must exceed it
	// ceiling is the highest version that a Replace may write. The Replace sends it to the replicas with its reads.
	// They then refuse lock acquisitions whose ballots aren't above the ceiling, so that the write can't overwrite
	// a lock that was acquired after the read. ceiling is zero in other operations, and once a replica has refused
	// it.
	ceiling     record.Version
	maybeStored bool          // some replica has stored the client's write, or may have
	preparedAt  time.Time     // when the operation sent its latest prepare
	ballotTime  time.Duration // how long the last preempted ballot had run; 0 if none was
	lastTxnSeen *firstSeen    // the last transaction that blocked this operation
	outbid      bool          // a replica has refused a version of this operation for a later one
	tooFarAhead bool          // a replica has refused a version of this operation for its date
	// waitedForFar is the time that the operation has spent in awaitFarBallot.
	waitedForFar time.Duration
	// ownIntent is the latest ballot of this operation's lock acquisition. Replicas report such a ballot as they do
	// a transaction's intent. ownIntent lets the operation's own reads recognize it, and not wait for it as for a
	// transaction.
	ownIntent record.Version

	// unneeded names the values that a query in the mode oneValue does without. cached is the record of its Version.
	unneeded wire.Unneeded
	cached   *record.Record

	amended *amendments // nil unless a record of the operation has missed its quorum

	permitQueue     *limits.Queue // the admission queue whose permit the operation holds; nil if none
	fullDisksFirst  bool          // ask replicas with full disks first: they may lack room for a repair or a ballot
	deadlineRenewed bool          // renewUnderOverload has already extended the deadline
	// backwards reverses the order of equally far replicas. Otherwise the successor of a far replica would get all its turns.
	backwards bool
	// latch points to the key's latch while the operation holds it. writeBarrier does so while the operation holds the
	// latch's barrier, which keeps other writes of the key from being sent during a ballot.
	latch, writeBarrier *latch
	// bypassLatch makes the operation skip the key's latch. It is set if the caller holds an intent or has asked the
	// nodes to hold writes, because the latch's holder may be waiting for that intent or that hold to end.
	bypassLatch bool
}

// begin starts an operation on key.
func (c *Coordinator) begin(ctx context.Context, key string) (*register, error) {
	o := &register{call: c.newCall(ctx), key: key}
	o.refreshReplicaSet(nil)
	if o.set == nil {
		return nil, noRing()
	}
	return o, nil
}

// minWriteRate is the assumed worst-case rate, in bytes per second, at which a large value reaches the disks behind
// other writes. It extends the deadline of a large write. Without the extra time, many concurrent large writes
// would end with unknown outcomes.
const minWriteRate = 1 << 20

// allowForValue extends the operation's deadline if it is to store a large value of so many bytes.
func (o *register) allowForValue(size int) {
	if size > record.LargeValue {
		o.extendDeadline(o.began, o.c.timing.timeout+time.Duration(size)*time.Second/minWriteRate)
	}
}

// refreshReplicaSet loads the key's replica set and the health of its replicas from the current placement. If the
// operation's own set, or the set that a replica has reported, has a later epoch than the placement's, the latest set
// is used. reported may be nil.
func (o *register) refreshReplicaSet(reported *placement.ReplicaSet) {
	view := o.c.view()
	if view == nil {
		return
	}
	slot := view.Slot(o.key)
	set, replicas := view.ReplicaSet(slot), view.Replicas(slot)
	for _, other := range []*placement.ReplicaSet{o.set, reported} {
		if other != nil && other.Epoch > set.Epoch {
			set, replicas = other, view.Locate(other)
		}
	}
	if len(replicas) == 0 {
		return
	}
	o.set, o.replicas = set, replicas
	o.quorumSize = o.c.quorum(len(replicas))
}

// handleConflict asks the contention policy what to do about a conflict on the key. If the answer is retry, it
// releases the operation's permit and write barrier, waits, and refreshes the replica set.
func (o *register) handleConflict(seen conflict) action {
	seen.ballotTime, seen.latched = o.ballotTime, o.latch != nil
	act, wait := o.consultPolicy(seen)
	if act == retry {
		o.releasePermit()
		o.releaseBarrier()
		o.pause(o.causeOf(seen), wait)
		o.refreshReplicaSet(nil)
	}
	if o.ctx.Err() != nil {
		return giveUp
	}
	return act
}

// backOffForRetry waits after a round has missed its quorum. It returns tryAgain, or gaveUp if no time is left or
// the context has ended.
func (o *register) backOffForRetry() result {
	if o.handleConflict(conflict{kind: missedQuorum}) == retry {
		return tryAgain
	}
	return gaveUp
}

// candidates returns the key's replicas in the order in which to ask them. passing has the replicas that pass
// their health checks, with those likely to answer soon first. reserve has the replicas that fail their checks
// but may still work. Those are asked only if the passing replicas are too few, fail, or stay slow. For each
// replica that isn't in passing, o.errs gets the reason.
func (o *register) candidates() (passing, reserve []placement.Replica) {
	good := make([]placement.Replica, 0, len(o.replicas))
	var catchingUp, silent []placement.Replica
	for i := range o.replicas {
		switch replica := o.replicas[(o.firstReplica+i)%len(o.replicas)]; {
		case replica.Addr == "":
			o.errs.add(nodeDown, replica.ID, "is not registered in Consul")
		case slices.Contains(o.down, replica.ID): // the reason is already in o.errs
		case o.nodeFilter != nil && !o.nodeFilter(replica.ID):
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
	if o.backwards && o.c.opt.Self == "" {
		slices.Reverse(good)
	}
	distance.NearestFirst(o.distances, good, func(r placement.Replica) string { return r.ID })
	o.orderByDiskSpace(good)
	return append(append(good, catchingUp...), silent...), reserve
}

// fillFromReserve moves replicas from the front of reserve to the end of replicas, until replicas has need elements
// or reserve is empty. It returns both lists.
func fillFromReserve(need int, replicas, reserve []placement.Replica) (first, rest []placement.Replica) {
	more := min(max(need-len(replicas), 0), len(reserve))
	return append(replicas, reserve[:more]...), reserve[more:]
}

const (
	// refusalTTL is how long a node counts as unhealthy after it couldn't store a record. Meanwhile, a Put to one of
	// its keys reads the key's version before it writes.
	refusalTTL = 5 * time.Second
	// catchingUpTTL is how long reads prefer other replicas to a node that was still copying a requested slot in a
	// handoff. The other replicas are likely to answer sooner. Afterwards, the next request shows whether the node is
	// still copying.
	catchingUpTTL = time.Second
)

// recentNodes is a set of node ids whose entries expire. It is safe for concurrent use.
type recentNodes struct {
	until sync.Map // expiry time.Time of each entry, by node id
}

func (r *recentNodes) add(node string, ttl time.Duration) { r.until.Store(node, time.Now().Add(ttl)) }

func (r *recentNodes) has(node string) bool {
	until, ok := r.until.Load(node)
	return ok && time.Now().Before(until.(time.Time))
}

// hasAt reports whether the entry of node lasts beyond a time.
func (r *recentNodes) hasAt(node string, at time.Time) bool {
	until, ok := r.until.Load(node)
	return ok && at.Before(until.(time.Time))
}
