package store

import (
	"errors"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// ErrSnapshotEnded is returned by a Snapshot after its Close, or once the store has had to end it. The error then also
// says why.
var ErrSnapshotEnded = errors.New("the snapshot has ended")

// A Snapshot has the records with a prefix as they were at one moment. That moment may lie within a batch. All methods may
// be called concurrently.
//
// The store ends a snapshot if it has a value that is erased, if it keeps files that a full disk needs, or if the
// snapshots together take too much memory and this one takes most.
type Snapshot interface {
	// List is Store.List as of the snapshot. prefix begins with the snapshot's. slots, unless nil, selects slots. As
	// everywhere, the zero Slots has all of them.
	List(prefix, after string, slots *asof.Slots, fn func(Listed) bool) error
	// Read is Store.Read for keys of List or Unsettled, but gives exactly the records of the snapshot, or an error.
	Read(keys []Listed, fn func(i int, r record.Record, err error) bool)
	// Digest is Store.Digest at the moment of the snapshot. It covers the whole slot, whatever the prefix, and stays valid
	// after the snapshot has ended.
	Digest(slot int) uint64
	// Unsettled calls fn once for each record that isn't Listed.IsSettled, in any order, until fn returns false. These
	// include all that have a Ballot above their Version, are Pending, or are damaged.
	Unsettled(fn func(Listed) bool) error
	// Close frees what the snapshot keeps, also after the store has ended it. It may be called twice.
	Close()
}
