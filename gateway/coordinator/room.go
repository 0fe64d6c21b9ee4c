package coordinator

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
)

// This file refuses new values before they are sent, if too many disks are full. Otherwise a replica with room
// would store the value alone: its outcome would be unknown, and each read would have to repair it.
//
// A node says in its answers that its disk is full, and still takes some values from its reserve. So the
// writes that are under way succeed, and the next ones are refused here.

// fullDisks has the nodes whose last answer said that their disk is full. It is safe for concurrent use.
type fullDisks struct {
	ids   sync.Map // maps a node id to the time.Time at which its disk was first reported full
	count atomic.Int32
}

func (f *fullDisks) has(node string) bool {
	if f.count.Load() == 0 {
		return false
	}
	_, full := f.ids.Load(node)
	return full
}

// set notes the answer to a request that was sent at asked or later. An answer can be old when it is read, so it
// shows that there is room again only if the disk was known to be full by then.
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

// note learns from the reply to a read, a write or a ballot.
func (f *fullDisks) note(reply *wire.Reply, asked time.Time) {
	resp := &reply.Response
	if full := resp.DiskFull || resp.Status == wire.Full; full || resp.Status == wire.OK {
		f.set(reply.Node, full, asked)
	}
}

// FullDisks returns how many nodes have last told this coordinator that their disk is full.
func (c *Coordinator) FullDisks() int { return int(c.full.count.Load()) }

// maxShrunkValue bounds a value that may replace a longer one on full disks. The reserve pays for it until compaction.
const maxShrunkValue = 16 << 10

// addsValue reports whether next needs room for good if it replaces held. A change of the lock alone doesn't, and
// neither does a small value that shrinks, as when a holder leaves a semaphore.
func addsValue(held record.Record, next *record.Record) bool {
	if next == nil || next.Deleted {
		return false
	}
	size := len(next.Value)
	shrinks := size < len(held.Value) && size <= maxShrunkValue
	return !held.Exists() || size > 0 && !shrinks && !bytes.Equal(next.Value, held.Value)
}

// lacksRoom reports whether full disks leave too few replicas for a write, as far as is known.
func (o *register) lacksRoom() bool {
	if o.c.full.count.Load() == 0 {
		return false
	}
	full, others := 0, 0
	for _, r := range o.replicas {
		if o.c.full.has(r.ID) {
			full++
		} else if r.Passing || r.Addr != "" && !o.c.peers.Silent(r.ID) {
			others++
		}
	}
	return full > 0 && others < max(o.w, o.c.opt.WriteQuorum)
}

// checkRoom returns an *Error if the key's replicas have no room for a new value. It asks those that are known
// to be full once more, so that writes resume by themselves.
func (o *register) checkRoom() error {
	for res := again; res == again && o.lacksRoom(); {
		req := &wire.Request{Op: wire.OpRead, ReplicaSet: o.set, Key: o.key, HeadOnly: true}
		r := o.round(req, nil, nil)
		replicas, reserve := o.candidates()
		for _, replica := range append(replicas, reserve...) {
			if o.c.full.has(replica.ID) {
				r.send(replica, req)
			}
		}
		for res = answered; res == answered && r.pending > 0 && o.lacksRoom(); {
			var reply wire.Reply
			if reply, res = r.next(); res == answered && reply.Response.DiskFull {
				o.errs.add(nodeUnable, reply.Node, "has a full disk")
			}
		}
		r.end()
	}
	if !o.lacksRoom() {
		return nil
	}
	return o.failed("no room for new values: delete keys, add a node, or free some space on the disks")
}

// refuseIfFull is checkRoom for a change that may add no value. It finds that out by a read, since even a
// prepare would leave a record for a new key. If the read settles the change, done is set.
func (p *proposal) refuseIfFull(f changeFunc) (held record.Record, done bool, err error) {
	if (record.Record{Key: p.key}).IsOwnState() { // if the value is too large for that, the replicas may refuse it
		return held, false, nil
	}
	noRoom := p.checkRoom()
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

// refuseIfFull is proposal.refuseIfFull for all keys. What keeps it from reading them is left to the first try.
func (r *transactionRun) refuseIfFull() error {
	if !slices.ContainsFunc(r.members, func(m *member) bool { return m.lacksRoom() }) {
		return nil
	}
	defer r.free()
	if r.each(fetching, func(m *member) error {
		if err := m.readOld(); err != nil {
			return err
		}
		return r.hold(m.old)
	}) != nil {
		return nil
	}
	changes, _ := r.Decide(r.olds())
	for _, next := range changes {
		if i, found := slices.BinarySearch(r.Keys, next.Key); found && addsValue(r.members[i].old, &next) {
			if err := r.members[i].checkRoom(); err != nil {
				return err
			}
		}
	}
	return nil
}

// orderByRoom puts the replicas with full disks last, since they may lack writes and have little room for a repair.
// After a repair has failed for lack of room, it puts them first: if they agree, the read needs none.
func (o *register) orderByRoom(replicas []placement.Replica) {
	if o.c.full.count.Load() == 0 {
		return
	}
	var first, last []placement.Replica
	for _, r := range replicas {
		if o.c.full.has(r.ID) == o.fullFirst {
			first = append(first, r)
		} else {
			last = append(last, r)
		}
	}
	copy(replicas, append(first, last...))
}
