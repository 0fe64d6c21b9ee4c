package coordinator

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file refuses new values before they are sent, if too many of a key's replicas have full disks. Otherwise
// only a replica with free space would store the value: the write's outcome would be unknown, and each read would
// have to repair it.
//
// A node reports a full disk in its answers while it can still store some values in its reserved space. So the
// writes in flight succeed, and the coordinator refuses the next writes.

// fullDisks has the nodes whose last answer said that their disk is full. It is safe for concurrent use.
type fullDisks struct {
	ids   sync.Map // maps a node id to the time.Time at which its disk was first reported full
	count atomic.Int32
	// refused is when a node last refused a request for lack of room; nil if none has.
	refused atomic.Pointer[time.Time]
}

func (f *fullDisks) has(node string) bool {
	if f.count.Load() == 0 {
		return false
	}
	_, full := f.ids.Load(node)
	return full
}

// set records whether a node's disk is full, according to the answer to a request that was sent no earlier than asked.
// An answer that the disk has space is ignored if the disk was first reported full after asked, because that answer may
// be outdated.
func (f *fullDisks) set(node string, full bool, asked time.Time) {
	if full {
		if _, known := f.ids.LoadOrStore(node, time.Now()); !known {
			f.count.Add(1)
		}
	} else if f.count.Load() != 0 {
		since, known := f.ids.Load(node)
		if known && !asked.Before(since.(time.Time)) && f.ids.CompareAndDelete(node, since) {
			f.count.Add(-1)
		}
	}
}

// note updates the set of full disks from a replica's reply. The request was sent no earlier than asked.
func (f *fullDisks) note(reply *wire.Reply, asked time.Time) {
	resp := &reply.Response
	if resp.Status == wire.Full {
		f.refused.Store(new(time.Now()))
	}
	if full := resp.DiskFull || resp.Status == wire.Full; full || resp.Status == wire.OK {
		f.set(reply.Node, full, asked)
	}
}

// holdUp reports whether full disks explain the failure of an operation: no quorum of the replicas can do without a
// full one, and a node has refused a request since the operation began. That may have been another request, for which
// the operation has waited, or whose retries have kept the nodes busy.
func (f *fullDisks) holdUp(replicas []placement.Replica, quorum int, began time.Time) bool {
	if at := f.refused.Load(); at == nil || at.Before(began) {
		return false
	}
	withRoom := 0
	for _, r := range replicas {
		if !f.has(r.ID) {
			withRoom++
		}
	}
	return withRoom < quorum
}

// FullDisks returns how many nodes have last told this coordinator that their disk is full.
func (c *Coordinator) FullDisks() int { return int(c.fullDisks.count.Load()) }

// maxShrunkValue is the largest value that may replace a longer value while disks are full. Until compaction frees the
// old value, the new value takes up some of the space that nodes reserve for use on a full disk.
const maxShrunkValue = 16 << 10

// addsValue reports whether replacing held with next needs additional disk space permanently. A change of only the
// lock doesn't, and neither does a small value that shrinks, as when a holder leaves a semaphore.
func addsValue(held record.Record, next *record.Record) bool {
	if next == nil || next.Deleted {
		return false
	}
	size := len(next.Value)
	shrinks := size < len(held.Value) && size <= maxShrunkValue
	return !held.Exists() || (size > 0 && !shrinks && !bytes.Equal(next.Value, held.Value))
}

// lacksDiskSpace reports whether full disks leave too few replicas for a write, as far as is known.
func (o *register) lacksDiskSpace() bool {
	if o.c.fullDisks.count.Load() == 0 {
		return false
	}
	full, others := 0, 0
	for _, r := range o.replicas {
		if o.c.fullDisks.has(r.ID) {
			full++
		} else if r.Passing || (r.Addr != "" && !o.c.peers.Silent(r.ID)) {
			others++
		}
	}
	return full > 0 && others < max(o.quorumSize, o.c.opt.WriteQuorum)
}

// checkDiskSpace returns an *Error if too few of the key's replicas have space for a new value. It first asks the
// replicas that are known to be full again, so that writes resume as soon as there is space.
func (o *register) checkDiskSpace() error {
	for res := tryAgain; res == tryAgain && o.lacksDiskSpace(); {
		req := &wire.Request{Op: wire.OpRead, ReplicaSet: o.set, Key: o.key, HeadOnly: true}
		r := o.newRound(req, nil, nil)
		replicas, reserve := o.candidates()
		for _, replica := range append(replicas, reserve...) {
			if o.c.fullDisks.has(replica.ID) {
				r.send(replica, req)
			}
		}
		for res = answered; res == answered && r.pending > 0 && o.lacksDiskSpace(); {
			var reply wire.Reply
			if reply, res = r.nextReply(); res == answered && reply.Response.DiskFull {
				o.errs.add(nodeUnable, reply.Node, "has a full disk")
			}
		}
		r.end()
	}
	if !o.lacksDiskSpace() {
		return nil
	}
	return o.newError("no room for new values: free some space on the disks, add a node, or delete keys")
}

// refuseIfFull refuses a change that adds a value while too many disks are full. It finds out what the change does
// by a read, since even a prepare would store a record for a new key. done is set if no ballot should follow: the
// change is refused or changes nothing, or the read has failed.
func (p *proposal) refuseIfFull(f changeFunc) (held record.Record, done bool, err error) {
	if (record.Record{Key: p.key}).IsOwnState() {
		// The ownership table of a migration from Consul's KV, and the key that records the last backup, are stored
		// even on full disks: gateways need them to start, and backups need them. The replicas may still refuse an
		// oversized value.
		return held, false, nil
	}
	noRoom := p.checkDiskSpace()
	if noRoom == nil {
		return held, false, nil
	}
	defer func(as role) { p.role = as }(p.role)
	if held, err = p.read(allValues, record.Version{}); err != nil {
		return held, true, err
	}
	next := f(held)
	if addsValue(held, next) {
		return held, true, noRoom
	}
	return held, next == nil && !p.checksOthers(), nil
}

// maxReplacedWhenFull is MaxReplacedBytes on full disks. A transaction stores each old value twice before it can delete
// it, with its intent and as a pending record. If that exhausts the nodes' reserves, the keys can't be read until
// compaction has made room to end the intents. The copies fit into a quarter of the reserve of a disk of 64 MiB.
const maxReplacedWhenFull = 512 << 10

// mayLackRoom reports whether the transaction should read its keys first, because of the disks of m's replicas. For a
// large transaction, one full disk is reason enough: the slowest replica's answers go unheard, and it may be full too.
func (r *transactionRun) mayLackRoom(m *member) bool {
	return m.lacksDiskSpace() || (len(r.members) > firstFetchKeys &&
		slices.ContainsFunc(m.replicas, func(replica placement.Replica) bool { return r.c.fullDisks.has(replica.ID) }))
}

// checkRoomForOldValues returns ErrTooLarge if the old values that the transaction has read so far are too much for the
// disks of m's replicas.
func (r *transactionRun) checkRoomForOldValues(m *member) error {
	if r.oldValueBytes.Load() <= maxReplacedWhenFull || m.checkDiskSpace() == nil {
		return nil
	}
	return tooLarge("on full disks, the values that a transaction replaces or deletes may have %d bytes together, "+
		"since it stores them again: delete the whole folder, or its keys one by one, or free some space",
		maxReplacedWhenFull)
}

// refuseIfFull refuses a transaction that adds a value to a key whose replicas have too many full disks, or that would
// store too much again there. If it can't read the keys, it returns nil and leaves the failure to the transaction's
// next try.
func (r *transactionRun) refuseIfFull() error {
	if r.roomChecked || !slices.ContainsFunc(r.members, r.mayLackRoom) {
		return nil
	}
	r.roomChecked = true
	defer r.releaseOldValues()
	var disputed atomic.Bool // the replicas disagree on some key, whose newest value still tells its size
	if err := r.forEachMember(firstBatchAhead, func(m *member) error {
		if err := m.readOld(); err == errPreempted {
			disputed.Store(true)
		} else if err != nil {
			return err
		}
		return cmp.Or(r.chargeOldValue(m.old), r.checkRoomForOldValues(m))
	}); errors.Is(err, ErrTooLarge) {
		return err
	} else if err != nil || disputed.Load() {
		return nil
	}
	changes, _ := r.Decide(r.oldRecords())
	for _, next := range changes {
		if i, found := slices.BinarySearch(r.Keys, next.Key); found && addsValue(r.members[i].old, &next) {
			if err := r.members[i].checkDiskSpace(); err != nil {
				return err
			}
		}
	}
	return nil
}

// orderByDiskSpace moves the replicas with full disks to the end, since they may lack writes and have little space
// for a read repair. With fullDisksFirst, it moves them to the front instead: if they agree, the read needs no
// repair and no ballot.
func (o *register) orderByDiskSpace(replicas []placement.Replica) {
	if o.c.fullDisks.count.Load() == 0 {
		return
	}
	var first, last []placement.Replica
	for _, r := range replicas {
		if o.c.fullDisks.has(r.ID) == o.fullDisksFirst {
			first = append(first, r)
		} else {
			last = append(last, r)
		}
	}
	copy(replicas, append(first, last...))
}
