package coordinator

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
)

// This file keeps a cached copy of a folder up to date, at a cost that follows from the changes:
//
//	Scan      all keys, and a cursor into the change feed of each node
//	Changes   the keys that nodes have stored behind the cursor, and the next cursor
//	Changes   …
//	Scan      again, if too few of the feeds reach back to the cursor: ErrCursorLost
//
// After either call, the copy is what a List at that time could have returned. Cursor says why.

// ErrCursorLost says that the nodes can't name all changes since a Cursor. Too many of them have
// restarted or are new, there were too many changes, or they are of an older release. Scan is the
// way on.
var ErrCursorLost = errors.New("the nodes can't name all changes of the folder")

// FollowOptions are the options of Scan and Changes.
type FollowOptions struct {
	ReadOptions
	// Cached returns what the copy has of a key, and the zero Entry if it has no value. May be nil.
	Cached func(key string) Entry
	// Pause asks the nodes to keep the ordered records at rest for so long: see wire.ListOptions.
	Pause time.Duration
}

const (
	scanPage = 1000 // keys that Scan asks for at a time
	// maxScans is the share of maxLists that Scan may take. After a loss of feeds, all cached folders
	// are scanned at once, and the lists of clients must still get their turn.
	maxScans = 16
)

// Scan calls page with all keys that begin with prefix and have a value, in order. Each call has the
// keys behind the previous upTo and up to this one, which is empty in the last call. page says
// whether values are to come along with the next keys; for the first ones, opt does.
//
// With a separator, the Cursor is only good for Recheck.
func (c *Coordinator) Scan(ctx context.Context, prefix string, opt FollowOptions,
	page func(keys []Entry, upTo string) (values bool, err error)) (*Cursor, error) {
	l := &listing{prefix: prefix, opt: opt.ReadOptions, follow: &follower{cached: opt.Cached},
		quiet: opt.Pause}
	for {
		keys, err := c.scanRound(ctx, l)
		if err == nil {
			l.opt.Values, err = page(keys, l.after)
		}
		if err != nil {
			return nil, err
		}
		if l.after == "" {
			l.follow.cursor.ordered = l.ordered
			return l.follow.cursor, nil
		}
	}
}

func (c *Coordinator) scanRound(ctx context.Context, l *listing) ([]Entry, error) {
	if err := c.admitList(ctx, c.scans, listQueueTimeout); err != nil {
		return nil, err
	}
	defer c.scans.Release(1)
	if err := c.admitList(ctx, c.lists, listQueueTimeout); err != nil {
		return nil, err
	}
	defer c.lists.Release(1)
	return l.next(ctx, c, scanPage)
}

// A follower makes the Cursor of a Scan.
type follower struct {
	cached func(key string) Entry
	cursor *Cursor // nil before the first list round
}

// scanned takes in a round and its settled keys. Only a node that has answered for every round
// keeps its feed: nobody knows what the others had stored before their positions.
func (f *follower) scanned(s *listRound, keys []Entry) {
	if f.cursor == nil {
		f.cursor = &Cursor{feeds: map[string]feed{}, generation: s.Generation()}
		for identity, p := range s.Parts {
			if p.Cursor != (wire.Cursor{}) {
				f.cursor.feeds[identity] = feed{at: p.Cursor}
				f.cursor.epoch = max(f.cursor.epoch, p.Epoch)
			}
		}
		// A node that hasn't answered may not have the watch yet.
		f.cursor.recheck = !s.c.covers(s.View, f.cursor.generation,
			func(identity string) bool { return s.Parts[identity] != nil })
	}
	for identity, position := range f.cursor.feeds {
		p := s.Parts[identity]
		if p != nil {
			position.unsettled = append(position.unsettled, unsettled(p.Records, keys)...)
			f.cursor.recheck = f.cursor.recheck || len(position.unsettled) > 0
		}
		if f.cursor.feeds[identity] = position; p == nil || len(position.unsettled) > maxUnsettled {
			delete(f.cursor.feeds, identity)
		}
	}
}

// awaits reports whether a round is worth holding up for a node that was asked and is slow. Without
// its answer the node loses its feed, and the next restart of another node costs a Scan. f may be nil.
func (f *follower) awaits(s *listRound, asked map[string]bool) bool {
	if f == nil || s.separator != "" {
		return false
	}
	return slices.ContainsFunc(s.View.Nodes(), func(n placement.RingNode) bool {
		identity := placement.Identity(n.ID, n.Disk)
		if f.cursor != nil && f.cursor.feeds[identity].at == (wire.Cursor{}) {
			return false
		}
		return asked[n.ID] && s.Parts[identity] == nil
	})
}

// Changes returns the keys with prefix that may have changed since a Cursor, in order, deleted ones
// included, and the next Cursor. Errors are ErrCursorLost and those of List.
func (c *Coordinator) Changes(ctx context.Context, prefix string, since *Cursor, opt FollowOptions) (
	[]Entry, *Cursor, error,
) {
	o, err := c.begin(ctx, prefix)
	if err != nil {
		return nil, nil, err
	}
	if since == nil || since.epoch > c.view().Generation() {
		return nil, nil, ErrCursorLost
	}
	r := &feedRead{operation: o, since: since, opt: opt,
		next: &Cursor{feeds: maps.Clone(since.feeds), generation: since.generation}}
	if err := r.read(); err != nil {
		return nil, nil, err
	}
	keys, unsure := r.s.keys()
	if err := c.settle(ctx, keys, unsure, opt.ReadOptions); err != nil {
		return nil, nil, err
	}
	for identity, p := range r.s.Parts {
		position := feed{at: p.Cursor, unsettled: unsettled(p.Records, keys)}
		r.next.recheck = r.next.recheck || len(position.unsettled) > 0
		if r.next.feeds[identity] = position; len(position.unsettled) > maxUnsettled {
			delete(r.next.feeds, identity)
		}
	}
	if r.s.Quick() { // a quorum of every slot is in sync as placed, so earlier epochs are fenced off
		r.next.generation = r.s.View.Generation()
	}
	return withoutHidden(prefix, keys), r.next, nil
}
