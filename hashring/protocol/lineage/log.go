package lineage

import (
	"github.com/cespare/xxhash/v2"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
)

// logSize is how many links a Log keeps: 5 MB, or three seconds of 20,000 ballots a second.
const logSize = 1 << 16

// An Event is the arrival of a version that a ballot wrote at a replica.
type Event struct {
	Key     string
	Version record.Version
	Parent  *Parent
	// Stored says that the replica holds the version now. One that it refuses is worth logging, too:
	// the replica that stored it may be down when somebody asks.
	Stored   bool
	Accepted bool   // the replica had promised no later ballot when it stored the version
	Epoch    uint64 // the epoch in which the version was stored
}

// A Log is the latest Events of one node, in a ring buffer. It is not safe for concurrent use.
type Log struct {
	ring   []entry
	added  uint64                         // number of entries so far; entry n is at (n-1) % logSize
	latest [hashring.Slots]uint64         // number of each slot's latest entry; 0 for none
	lost   [hashring.Slots]record.Version // highest stored version of each slot that is forgotten
}

type entry struct {
	key      uint64 // a hash will do: versions are unique, so the links of another key lead nowhere
	previous uint64 // number of the slot's entry before this one
	version  record.Version
	parent   *Parent
	epoch    uint64
	slot     uint16

	stored, accepted bool
}

// NewLog returns the empty Log of a node that may have stored versions up to newest before.
func NewLog(newest record.Version) *Log {
	l := new(Log)
	for slot := range l.lost {
		l.lost[slot] = newest
	}
	return l
}

// at returns entry n, nil if it was overwritten or n is 0.
func (l *Log) at(n uint64) *entry {
	if n == 0 || l.added-n >= logSize {
		return nil
	}
	return &l.ring[(n-1)%logSize]
}

// Add logs an event. If the Log is full, it forgets the oldest one.
func (l *Log) Add(e Event) {
	slot := hashring.SlotOf(e.Key)
	next := entry{key: xxhash.Sum64String(e.Key), previous: l.latest[slot], version: e.Version,
		parent: e.Parent, epoch: e.Epoch, slot: uint16(slot), stored: e.Stored, accepted: e.Accepted}
	if len(l.ring) < logSize {
		l.ring = append(l.ring, next)
	} else {
		oldest := &l.ring[l.added%logSize]
		if oldest.stored {
			l.lost[oldest.slot] = record.Later(l.lost[oldest.slot], oldest.version)
		}
		*oldest = next
	}
	l.added++
	l.latest[slot] = l.added
}

// Since returns the links of key from a version on, for a write in that epoch. complete says that
// no stored version is missing among them.
func (l *Log) Since(key string, from record.Version, epoch uint64) (links []Link, complete bool) {
	slot, hash := hashring.SlotOf(key), xxhash.Sum64String(key)
	for e := l.at(l.latest[slot]); e != nil; e = l.at(e.previous) {
		switch {
		case e.key != hash:
		case from.After(e.version) && e.stored: // versions are stored in their order
			return links, true
		case from.After(e.version):
		case len(links) == MaxLinks:
			return links, false
		default:
			links = append(links, Link{e.version, e.parent, e.accepted && e.epoch == epoch})
		}
	}
	return links, from.After(l.lost[slot])
}
