package coordinator

import (
	"context"
	"errors"
	"maps"

	"ringkv/gateway/internal/merge"
)

// This file keeps a cached copy of a folder up to date, at a cost proportional to the number of changes:
//
//	Scan      all keys, and a cursor into the change feed of each node
//	Changes   the keys that nodes have stored after the cursor, and the next cursor
//	Changes   …
//	Scan      again, if too few of the feeds reach back to the cursor: ErrCursorLost
//
// After either call, the copy is what a List at that time could have returned. The comment on merge.Trail explains
// why.

// ErrCursorLost says that the nodes can't name all changes since a Cursor. Too many of them have
// restarted or are new and can't be shown to hold the same as the others, there were too many changes, or they are
// of an older release. Scan is the way on.
var ErrCursorLost = errors.New("the nodes can't name all changes of the folder")

// A Cursor is the position in the nodes' change feeds up to which a cached copy of a folder is current. It is
// immutable.
type Cursor struct{ trail merge.Trail }

// Recheck reports whether the folder has to be polled because watches on the nodes in ReadOptions.From aren't
// enough. That is the case if the folder may change although none of these nodes stores anything, or promises an
// epoch above the generation that the gateway knew before the read.
func (c *Cursor) Recheck() bool { return c != nil && c.trail.Recheck }

// FollowOptions are the options of Scan and Changes.
type FollowOptions struct {
	ReadOptions
	// Cached returns the cached copy's entry for a key, or the zero Entry if the copy has no value for it. It may
	// be nil.
	Cached func(key string) Entry
	// Deleted is called by Scan for tombstones, which Scan's page callback doesn't get. It gets all Ordered
	// tombstones and all recent tombstones; older tombstones may be left out. It may be nil.
	Deleted func(Entry)
}

const (
	scanPage = 1000 // keys that Scan asks for at a time
	// maxScans is the share of maxLists that Scan may take. After a loss of feeds, all cached folders
	// are scanned at once, and the lists of clients must still get their turn.
	maxScans = 16
)

// Scan calls page with all keys that begin with prefix and have a value, in order. Each call has the keys after the
// previous call's upTo and up to its own upTo, which is empty in the last call. The result of page says whether to
// fetch values with the next keys. For the first keys, opt.Values decides.
//
// If opt.Separator is set, the returned Cursor can be used only for Recheck, and not for Changes.
func (c *Coordinator) Scan(ctx context.Context, prefix string, opt FollowOptions,
	page func(keys []Entry, upTo string) (values bool, err error)) (*Cursor, error) {
	l := &listing{prefix: prefix, opt: opt.ReadOptions, follow: &merge.Follower{Cached: opt.Cached},
		deleted: opt.Deleted}
	for {
		keys, err := c.scanRound(ctx, l)
		if err == nil {
			l.opt.Values, err = page(keys, l.after)
		}
		if err != nil {
			return nil, err
		}
		if l.after == "" {
			return &Cursor{trail: *l.follow.Trail}, nil
		}
	}
}

func (c *Coordinator) scanRound(ctx context.Context, l *listing) ([]Entry, error) {
	if err := c.admitList(ctx, c.scans, false); err != nil {
		return nil, err
	}
	defer c.scans.Release(1)
	if err := c.admitList(ctx, c.lists, true); err != nil {
		return nil, err
	}
	defer c.lists.Release(1)
	return l.next(ctx, c, scanPage)
}

// Changes returns the keys with prefix that may have changed since a Cursor, in order and including deleted keys,
// and the next Cursor. It returns ErrCursorLost, or the same errors as List.
func (c *Coordinator) Changes(ctx context.Context, prefix string, since *Cursor, opt FollowOptions) (
	[]Entry, *Cursor, error,
) {
	o, err := c.beginList(ctx)
	if err != nil {
		return nil, nil, err
	}
	if since == nil || since.trail.Epoch > c.view().Epoch() {
		return nil, nil, ErrCursorLost
	}
	r := &feedRead{call: o, prefix: prefix, since: &since.trail, opt: opt,
		next: &merge.Trail{Feeds: maps.Clone(since.trail.Feeds), Generation: since.trail.Generation}}
	if err = r.read(); errors.Is(err, ErrCursorLost) {
		err = r.rejoin()
	}
	if err != nil {
		return nil, nil, err
	}
	keys, disputed := r.s.Keys()
	if err := c.readDisputed(ctx, keys, disputed, opt.ReadOptions); err != nil {
		return nil, nil, err
	}
	r.next.Advance(r.s, keys)
	return merge.WithoutHidden(prefix, keys), &Cursor{trail: *r.next}, nil
}
