package listmerge

import (
	"math"
	"slices"
	"strings"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// A Trail says how far a cached copy of a folder has followed the nodes.
//
// For each node in Feeds, this holds: whatever the node had stored at its position is no newer than
// the copy, or is among the feed's unsettled records. A write that was acknowledged since is on a
// majority of some replica set. So if the nodes that answer include a majority of every replica
// set that may have acknowledged writes, one of them names it.
type Trail struct {
	Feeds map[string]Feed // position in each node's change feed, by placement.Identity

	// Generation is the oldest placement whose replica sets may still acknowledge writes.
	Generation uint64
	// Epoch is the latest that a node has promised. A view before that lacks replica sets.
	Epoch uint64

	Recheck bool // see coordinator.Cursor.Recheck
}

// Clone returns a copy that a Follower may change.
func (t *Trail) Clone() *Trail {
	clone := *t
	clone.Feeds = make(map[string]Feed, len(t.Feeds))
	for identity, feed := range t.Feeds {
		clone.Feeds[identity] = Feed{At: feed.At, unsettled: slices.Clip(feed.unsettled)}
	}
	return &clone
}

// A Feed is a position in the change feed of one node.
type Feed struct {
	At wire.Cursor

	// unsettled are records that the node has, and that are newer than what a quorum had when their
	// keys were read. Such a write may yet reach a quorum, and the node won't name it again. So its
	// key is read each time, until that has happened or the node names a later change.
	unsettled []record.Record
}

// maxUnsettled is the number of unsettled records with which a node's feed is given up.
const maxUnsettled = 256

// unusable is a ballot above every version, so a record that has it never settles a key. Nodes send
// it without a version for a record that they can't read.
var unusable = record.Version{HLC: math.MaxUint64}

// unsettled returns the records of a node's answer that are newer than the settled keys, or may be.
// Both are sorted.
func unsettled(records []record.Record, keys []Entry) (newer []record.Record) {
	for i := range records {
		rec := &records[i]
		for len(keys) > 0 && keys[0].Key < rec.Key {
			keys = keys[1:]
		}
		if len(keys) == 0 { // the remaining records belong to the next list round
			break
		}
		if rec.Key != keys[0].Key { // the round has skipped the rest of this subfolder
			continue
		}
		if rec.Version.After(keys[0].Stored) || (rec.Version.IsZero() && rec.Ballot == unusable) {
			newer = append(newer, record.Record{Key: rec.Key, Version: rec.Version,
				Deleted: rec.Deleted, Origin: rec.Origin, Ballot: unusable})
		}
	}
	return newer
}

// With returns the records that a node has named, and its unsettled ones of other keys, sorted.
func (f Feed) With(named []record.Record) []record.Record {
	if len(f.unsettled) == 0 {
		return named
	}
	all := slices.Concat(named, f.unsettled)
	slices.SortStableFunc(all, func(a, b record.Record) int { return strings.Compare(a.Key, b.Key) })
	return slices.CompactFunc(all, func(a, b record.Record) bool { return a.Key == b.Key })
}

// A Follower makes the Trail of a list of a whole folder.
type Follower struct {
	Cached func(key string) Entry
	Trail  *Trail // nil before the first list round
}

// Scanned takes in a round and its settled keys. Only a node that has answered for every round
// keeps its feed: nobody knows what the others had stored before their positions.
func (f *Follower) Scanned(s *Round, keys []Entry) {
	if f.Trail == nil {
		f.Trail = &Trail{Feeds: map[string]Feed{}, Generation: s.Generation()}
		for identity, p := range s.Parts {
			if p.Cursor != (wire.Cursor{}) {
				f.Trail.Feeds[identity] = Feed{At: p.Cursor}
				f.Trail.Epoch = max(f.Trail.Epoch, p.Epoch)
			}
		}
		// A node that hasn't answered may not have the watch yet.
		f.Trail.Recheck = !s.Covers(f.Trail.Generation, s.Answered)
	}
	for identity, position := range f.Trail.Feeds {
		p := s.Parts[identity]
		if p != nil {
			position.unsettled = append(position.unsettled, unsettled(p.Records, keys)...)
			f.Trail.Recheck = f.Trail.Recheck || len(position.unsettled) > 0
		}
		if f.Trail.Feeds[identity] = position; p == nil || len(position.unsettled) > maxUnsettled {
			delete(f.Trail.Feeds, identity)
		}
	}
}

// Awaits reports whether a round is worth holding up for a slow node that isAwaited selects by id. Without
// its answer the node loses its feed, and the next restart of another node costs a list. f may be nil.
func (f *Follower) Awaits(s *Round, isAwaited func(node string) bool) bool {
	if f == nil {
		return false
	}
	return slices.ContainsFunc(s.View.Nodes(), func(n placement.RingNode) bool {
		identity := placement.Identity(n.ID, n.Disk)
		if f.Trail != nil && f.Trail.Feeds[identity].At == (wire.Cursor{}) {
			return false
		}
		return s.Parts[identity] == nil && isAwaited(n.ID)
	})
}

// Advance moves the trail past a round of answers from change feeds, whose settled keys are given.
func (t *Trail) Advance(s *Round, keys []Entry) {
	for identity, p := range s.Parts {
		position := Feed{At: p.Cursor, unsettled: unsettled(p.Records, keys)}
		t.Recheck = t.Recheck || len(position.unsettled) > 0
		if t.Feeds[identity] = position; len(position.unsettled) > maxUnsettled {
			delete(t.Feeds, identity)
		}
	}
	if s.HasQuorum() { // a quorum of every slot is in sync as placed, so earlier epochs are fenced off
		t.Generation = s.View.Generation()
	}
}

// AtRest returns the positions of the nodes of a round's placement, in its order. It returns nil unless the copy stays
// current for as long as a quorum of every slot stays at these positions. A node without a feed gets the zero Cursor.
func (t *Trail) AtRest(s *Round) []wire.Cursor {
	if t.Generation != s.View.Generation() || t.Recheck {
		return nil
	}
	positions := make([]wire.Cursor, len(s.Identities()))
	for i, identity := range s.Identities() {
		feed := t.Feeds[identity]
		if len(feed.unsettled) > 0 {
			return nil
		}
		positions[i] = feed.At
	}
	return positions
}
