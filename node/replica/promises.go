package replica

import (
	"math"
	"sync/atomic"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file has volatile promises, which are only in memory. A coordinator relies on one only if all replicas of the key have
// given it. It then knows every record that a replica holds below its ballot, so no repair can bring another one, and reads
// needn't know of the promise. For the records of former replicas, see strays.go. A replica has to reject lower versions:
//
//	while it runs          by the key's entry, or by the floor once the entry is evicted
//	after a restart        by the horizon, which is on disk before any promise up to it is given
//	in the next epoch      by the slot's write fence, which is raised to the highest promise, and handed over

const (
	// horizonLead is how far a new horizon lies beyond the ballot that needs it. A longer lead saves fsyncs, but may date the
	// writes after a restart in the future.
	horizonLead = 250 * time.Millisecond
	// promisesPerGeneration bounds the entries to about 13 MB. Only those of keys that a batch has left unchanged stay for
	// long. With fewer entries, the floor would reach the versions of requests that are under way.
	promisesPerGeneration = 1 << 17
)

// promises has the volatile promises of a node. Only the committer may use it.
type promises struct {
	// young and old have the ballots by hashKey. old is evicted when young is full.
	young, old map[uint64]record.Version
	// floor acts like a write fence in all slots. It stands for the promises that have no entry any more.
	floor record.Version
	// highest is at or above all promises.
	highest record.Version
	// horizon is known to be on disk. Ballots above it need a new one.
	horizon record.Version

	// highestHLC is that of highest, for other goroutines.
	highestHLC atomic.Uint64
}

// assume takes all ballots up to a stored horizon as promised.
func (p *promises) assume(horizon record.Version) {
	p.horizon = record.Later(p.horizon, horizon)
	p.floor = p.horizon
	p.raiseHighest(p.horizon)
}

func (p *promises) raiseHighest(v record.Version) {
	if v.After(p.highest) {
		p.highest = v
		p.highestHLC.Store(v.HLC)
	}
}

// raiseFloor takes all ballots up to v as promised. A stored horizon has to reach that far.
func (p *promises) raiseFloor(v record.Version) {
	p.floor = record.Later(p.floor, v)
	p.raiseHighest(v)
}

// bound returns a version that is at or above all promises. Any goroutine may call it.
func (p *promises) bound() record.Version {
	return record.Version{HLC: p.highestHLC.Load(), Writer: math.MaxUint64}
}

// of returns the ballot that is promised for a key, or zero.
func (p *promises) of(key string) record.Version {
	if len(p.young)+len(p.old) == 0 {
		return record.Version{}
	}
	hash := hashKey(key)
	return record.Later(p.young[hash], p.old[hash])
}

func (p *promises) add(key string, ballot record.Version) {
	if p.young == nil || len(p.young) == promisesPerGeneration {
		for _, evicted := range p.old {
			p.floor = record.Later(p.floor, evicted)
		}
		p.old = p.young
		p.young = map[uint64]record.Version{}
	}
	p.young[hashKey(key)] = ballot
	p.raiseHighest(ballot)
}

// stored notes a durable batch: its horizon, which may be zero, and the records whose ballots take the place of entries.
func (p *promises) stored(horizon record.Version, records []record.Record) {
	p.horizon = record.Later(p.horizon, horizon)
	for i := 0; i < len(records) && len(p.young) > 0; i++ {
		hash := hashKey(records[i].Key)
		if !p.young[hash].After(records[i].Ballot) {
			delete(p.young, hash)
		}
	}
}

// storeFailed makes the next promise wait for a write that succeeds. The records of a failed write may turn up after a
// restart, although no response to a prepare has had them.
func (p *promises) storeFailed() { p.horizon = record.Version{} }

// promiseInMemory gives a volatile promise that the caller has checked.
func (b *batch) promiseInMemory(slot int, req *wire.Request) {
	p := &b.r.promises
	p.add(req.Key, req.Ballot)
	if !req.Ballot.After(record.Later(p.horizon, b.horizon)) {
		return
	}
	// The new horizon may replace the slot's last one, so it has to cover the earlier promises, too.
	b.horizon = record.At(p.highest.Moment().Add(horizonLead))
	next := *b.state(slot)
	next.Horizon = record.Later(next.Horizon, b.horizon)
	b.setState(slot, &next)
}

// preparesWithValue reports whether req is a prepare whose response has the key's value.
func (r *Replica) preparesWithValue(req *wire.Request) bool {
	if !req.Volatile {
		return req.Op == wire.OpPrepare
	}
	nodes := req.ReplicaSet.Nodes
	return !req.HeadOnly && int(req.ValueFrom) < len(nodes) && nodes[req.ValueFrom] == r.self
}
