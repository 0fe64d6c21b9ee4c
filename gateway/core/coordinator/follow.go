package coordinator

import (
	"context"
	"errors"
	"maps"
	"time"

	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// This file keeps a cached copy of a folder, the keys with one prefix, up to date at a cost proportional to the
// number of changes. It uses the nodes' change feeds, which are their logs of recently written keys:
//
//	Scan      all keys, and a cursor into the change feed of each node
//	Changes   the keys that nodes have stored after the cursor, and the next cursor
//	Changes   …
//	Scan      again, if too few of the feeds reach back to the cursor: ErrCursorLost
//
// After either call, the copy is what a List at that time could have returned. The comment on listmerge.Trail explains
// why.

// ErrCursorLost says that the nodes can't report all changes since a Cursor, so the caller has to Scan the folder
// again. There may have been too many changes. Too many nodes may have
// restarted or joined and can't be shown to hold the same records as the others. Or slots may have moved to replica
// sets that the Cursor doesn't cover, or that this process doesn't know.
var ErrCursorLost = errors.New("the nodes can't name all changes of the folder")

// A Cursor is the position in the nodes' change feeds up to which a cached copy of a folder is current. It is
// immutable.
type Cursor struct {
	trail listmerge.Trail
	// atRest, unless nil, lets the next read join a feedPoll. It has a position for each node of placement.
	atRest    []wire.Cursor
	placement *placement.Document
	// bookmark replaces the trail's feeds in a Cursor from ParseBookmark.
	bookmark []wire.Cursor
}

// Recheck reports whether the caller has to poll the folder, because its watches at the nodes (those that
// ReadOptions.From selects) may miss a change. A watch fires only when its node stores a record, or promises an
// epoch later than the placement generation that the watch names. Recheck is true in two cases:
//
//   - The nodes that answered the Scan's first request don't include a quorum of every replica set that may
//     acknowledge writes. The other nodes may not have the watch yet.
//   - A node holds a record that is, or may be, newer than what a quorum held. That write may yet reach a quorum
//     through nodes that aren't watched, and the node that already has it won't report it again.
func (c *Cursor) Recheck() bool { return c != nil && c.trail.Recheck }

// FollowOptions are the options of Scan and Changes.
type FollowOptions struct {
	ReadOptions
	// Cached returns the cached copy's entry for a key, or the zero Entry if the copy has no value for it. It may
	// be nil.
	Cached func(key string) Entry
	// Changed makes Scan read the change feeds after each page, and gets what Changes would return. So the Scan of a large
	// folder doesn't lose its cursor to the writes that happen meanwhile. It may be nil.
	Changed func([]Entry)
	// After makes Scan begin behind this key. Its Cursor then says nothing of the earlier keys.
	After string
	// AwaitsAll makes Changes wait briefly for the nodes that no quorum needs.
	AwaitsAll bool
	// KeepsAllFeeds makes Scan and OpenFeeds wait briefly even for a node that is known to be slow. Without that node's feed,
	// the Cursor's Bookmark is of no use.
	KeepsAllFeeds bool
}

const (
	scanPage = 1000 // keys that Scan asks for at a time
	// maxScans bounds how many of the maxLists concurrent lists may be Scans. After nodes have restarted, all cached
	// folders are scanned at once, and that must not crowd out the lists of clients.
	maxScans = 16
)

// Scan lists all keys that begin with prefix and have a value, and passes them to page in order, in several calls. Each
// call covers the range from the previous call's upTo to its own upTo, which is empty in the last call. page returns
// whether the keys of the next call should come with their values. For the first call, opt.Values decides.
//
// If opt.Separator is set, the Cursor says nothing of the keys behind the first of each subfolder. Skip those in Changes,
// and call FirstKey when a subfolder's first key is deleted.
func (c *Coordinator) Scan(ctx context.Context, prefix string, opt FollowOptions,
	page func(keys []Entry, upTo string) (values bool, err error)) (*Cursor, error) {
	l := &listing{prefix: prefix, after: opt.After, opt: opt.ReadOptions, follow: &listmerge.Follower{Cached: opt.Cached},
		keepsAllFeeds: opt.KeepsAllFeeds}
	for {
		keys, err := c.scanRound(ctx, l, scanPage)
		if err == nil {
			l.opt.Values, err = page(keys, l.after)
		}
		if err != nil {
			return nil, err
		}
		if l.after == "" {
			return &Cursor{trail: *l.follow.Trail}, nil
		}
		if opt.Changed != nil {
			changed, next, err := c.Changes(ctx, prefix, &Cursor{trail: *l.follow.Trail}, opt)
			if err != nil {
				return nil, err
			}
			opt.Changed(changed)
			l.follow.Trail = &next.trail
		}
	}
}

// FirstKey returns the first key of a subfolder that has a value, or the zero Entry. since is the Cursor of a Scan with a
// separator, as of which no key up to after has one. The Cursor that FirstKey returns covers the subfolder up to its key.
func (c *Coordinator) FirstKey(ctx context.Context, subfolder, after string, since *Cursor, opt ReadOptions) (
	Entry, *Cursor, error,
) {
	trail := since.trail.Clone()
	// The nodes would take this for a list of the subfolder, and hold that alone. So it runs outside of the pass, which then
	// needs another one.
	if opt.Pass != nil {
		opt.Pass.differs, opt.Pass.hasArrival = true, true
	}
	opt = ReadOptions{From: opt.From, UnderIntent: opt.bypassesLatch()}
	// Only with Cached are keys read until their open ballots have ended.
	l := &listing{prefix: subfolder, after: after, opt: opt,
		follow: &listmerge.Follower{Trail: trail, Cached: func(string) Entry { return Entry{} }}}
	for {
		keys, err := c.scanRound(ctx, l, 1)
		switch {
		case err != nil:
			return Entry{}, nil, err
		case len(keys) > 0:
			return keys[0], &Cursor{trail: *trail}, nil
		case l.after == "":
			return Entry{}, &Cursor{trail: *trail}, nil
		}
	}
}

// OpenFeeds returns a Cursor at the present end of the nodes' feeds, without a Scan. Changes names the keys that nodes
// store from then on. The caller has to find the earlier ones itself, including those that only a minority has.
func (c *Coordinator) OpenFeeds(ctx context.Context, prefix string, opt FollowOptions) (*Cursor, error) {
	l := &listing{prefix: prefix, opt: opt.ReadOptions, follow: new(listmerge.Follower), keepsAllFeeds: opt.KeepsAllFeeds}
	l.opt.Values = false
	if _, err := c.scanRound(ctx, l, 1); err != nil {
		return nil, err
	}
	return &Cursor{trail: *l.follow.Trail}, nil
}

func (c *Coordinator) scanRound(ctx context.Context, l *listing, most int) ([]Entry, error) {
	if err := c.admitList(ctx, c.scans, false); err != nil {
		return nil, err
	}
	defer c.scans.Release(1)
	if err := c.admitList(ctx, c.lists, true); err != nil {
		return nil, err
	}
	defer c.lists.Release(1)
	defer func() { l.fan = fanOut{} }() // it holds the nodes' answers, and the caller may wait long for its next round
	return l.next(ctx, c, most)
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
	needsEachNode := since != nil && since.bookmark != nil
	if needsEachNode {
		since = c.resolveBookmark(since)
	}
	if since == nil || since.trail.Epoch > c.view().Epoch() {
		return nil, nil, ErrCursorLost
	}
	if since.atRest != nil && opt.From == nil && !opt.Pass.IsHolding() {
		defer c.feedPolls.reads.Add(-1)
		if c.feedPolls.reads.Add(1) >= pollFrom && c.isCurrent(ctx, since) {
			return nil, since, nil
		}
		o.extendDeadline(time.Now(), c.timing.timeout)
	}
	r := &feedRead{call: o, prefix: prefix, since: &since.trail, opt: opt, needsEachNode: needsEachNode,
		next: &listmerge.Trail{Feeds: maps.Clone(since.trail.Feeds), Generation: since.trail.Generation}}
	err = r.read()
	switch {
	case needsEachNode && err == nil && len(r.s.Parts) < len(since.trail.Feeds):
		err = ErrCursorLost
	case !needsEachNode && errors.Is(err, ErrCursorLost):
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
	opt.Pass.noteUnread(keys)
	next := &Cursor{trail: *r.next}
	if len(keys) == 0 && opt.From == nil { // a folder that has just changed would likely wait for a poll in vain
		next.atRest, next.placement = r.next.AtRest(r.s), r.s.View.Document()
	}
	return listmerge.WithoutHidden(prefix, keys), next, nil
}
