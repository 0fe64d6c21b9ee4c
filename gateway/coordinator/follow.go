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
	l := &listing{prefix: prefix, opt: opt.ReadOptions, follow: &follower{cached: opt.Cached, from: opt.From}}
	for {
		keys, err := c.scanStretch(ctx, l)
		if err == nil {
			l.opt.Values, err = page(keys, l.after)
		}
		if err != nil {
			return nil, err
		}
		if l.after == "" {
			return l.follow.cursor, nil
		}
	}
}

func (c *Coordinator) scanStretch(ctx context.Context, l *listing) ([]Entry, error) {
	if err := c.admitList(ctx, c.scans, listPatience); err != nil {
		return nil, err
	}
	defer c.scans.Release(1)
	if err := c.admitList(ctx, c.lists, listPatience); err != nil {
		return nil, err
	}
	defer c.lists.Release(1)
	return l.next(ctx, c, scanPage)
}

// A follower makes the Cursor of a Scan.
type follower struct {
	cached func(key string) Entry
	from   func(node string) bool
	cursor *Cursor // nil before the first stretch
}

// scanned takes in a stretch and its settled keys. Only a node that has answered for every stretch
// keeps its feed: nobody knows what the others had stored before their positions.
func (f *follower) scanned(s *stretch, keys []Entry) {
	if f.cursor == nil {
		f.cursor = &Cursor{feeds: map[string]feed{}, generation: s.generation()}
		for identity, p := range s.parts {
			if p.Cursor != (wire.Cursor{}) {
				f.cursor.feeds[identity] = feed{at: p.Cursor}
				f.cursor.epoch = max(f.cursor.epoch, p.Epoch)
			}
		}
		f.cursor.recheck = f.from != nil && !s.c.covers(s.view, f.cursor.generation, f.allowed(s.view))
	}
	for identity, position := range f.cursor.feeds {
		p := s.parts[identity]
		if p != nil {
			position.unsettled = append(position.unsettled, unsettled(p.Records, keys)...)
		}
		if f.cursor.feeds[identity] = position; p == nil || len(position.unsettled) > maxUnsettled {
			delete(f.cursor.feeds, identity)
		}
	}
}

// allowed returns a test for whether a node may be asked, by its identity.
func (f *follower) allowed(view *placement.View) func(identity string) bool {
	identities := map[string]bool{}
	for _, m := range view.Members() {
		identities[placement.Identity(m.ID, m.Disk)] = f.from(m.ID)
	}
	return func(identity string) bool { return identities[identity] }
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
	r := &feedRead{operation: o, since: since, opt: opt, s: newStretch(c.view(), c),
		next: &Cursor{feeds: maps.Clone(since.feeds), generation: since.generation}}
	r.s.cached, r.s.changes = opt.Cached, true
	if err := r.collect(); err != nil {
		return nil, nil, err
	}
	keys, unsure := r.s.keys()
	if err := c.settle(ctx, keys, unsure, opt.ReadOptions); err != nil {
		return nil, nil, err
	}
	for identity, p := range r.s.parts {
		position := feed{at: p.Cursor, unsettled: unsettled(p.Records, keys)}
		r.next.recheck = r.next.recheck || len(position.unsettled) > 0
		if r.next.feeds[identity] = position; len(position.unsettled) > maxUnsettled {
			delete(r.next.feeds, identity)
		}
	}
	if r.s.quick() { // a quorum of every slot is in sync as placed, so earlier epochs are fenced off
		r.next.generation = r.s.view.Generation()
	}
	return keys, r.next, nil
}

// A feedRead asks the nodes for the changes behind a Cursor.
type feedRead struct {
	*operation
	since, next *Cursor
	opt         FollowOptions
	s           *stretch // has the answers
	backlog     bool     // a request got no answer in time, or found the queue to its node full
}

// collect takes in answers until they include a quorum of every replica set that matters.
func (r *feedRead) collect() error {
	nodes, first, usable := r.candidates()
	if !r.covers(func(identity string) bool { return slices.Contains(usable, identity) }) {
		return ErrCursorLost
	}
	replies, asked, pending := make(chan wire.Reply, len(nodes)), 0, 0
	ask := func(upTo int) {
		for ; asked < upTo; asked, pending = asked+1, pending+1 {
			r.c.peers.Send(nodes[asked].ID, nodes[asked].Addr, &wire.Request{Op: wire.OpList,
				Key: r.key, Limit: wire.MaxList, Generation: r.s.view.Generation(), HeadOnly: !r.opt.Values,
				List: wire.ListOptions{Follow: true, Since: r.since.feeds[usable[asked]].at},
			}, r.deadline, replies)
		}
	}
	ask(first)
	wait := newHedge()
	defer wait.stop()
	for judged := -1; ; { // judged is the number of answers that were last found too few
		if pending > 0 {
			reply, res := wait.next(r.ctx, replies)
			if res == gaveUp {
				break
			}
			if res == answered {
				pending--
				r.add(reply)
				continue
			}
		}
		if judged != len(r.s.parts) && r.covers(func(id string) bool { return r.s.parts[id] != nil }) {
			return r.awaitPlacement()
		}
		judged = len(r.s.parts)
		ask(len(nodes))
		// A list can also use nodes without a feed. But if all are slow, it would only add to the load.
		others := len(r.next.feeds) < len(r.s.view.Document().Nodes)
		slow := r.overloaded || r.backlog || !time.Now().Before(r.deadline)
		if pending == 0 && !slow || others && time.Since(r.began) > 5*listSlow {
			return ErrCursorLost
		}
		if pending == 0 {
			break
		}
	}
	return r.failed("too few nodes say which keys have changed")
}

func (r *feedRead) covers(has func(identity string) bool) bool {
	return r.c.covers(r.s.view, r.since.generation, has)
}

// candidates returns the nodes whose feeds can be asked, with their identities, and how many of them
// to ask at first. Nodes that are unlikely to answer are left for later. So is a spare one, in
// turns, unless the caller has chosen the nodes.
func (r *feedRead) candidates() (nodes []placement.Replica, first int, identities []string) {
	all := slices.Sorted(maps.Keys(r.since.feeds))
	located, turn := r.s.view.Locate(&placement.ReplicaSet{Nodes: all}), int(r.c.listed.Add(1))
	for i := range all {
		i = (i + turn) % len(all)
		n := located[i]
		if n.Addr == "" || r.opt.From != nil && !r.opt.From(n.ID) {
			continue
		}
		place := len(nodes)
		if n.Passing && !r.c.peers.Silent(n.ID) {
			place, first = first, first+1
		}
		nodes, identities = slices.Insert(nodes, place, n), slices.Insert(identities, place, all[i])
	}
	if r.opt.From == nil && first > 0 {
		if enough, _ := r.c.coversByCount(r.s.view, r.since.generation, func(identity string) bool {
			return slices.Contains(identities[:first-1], identity)
		}); enough {
			first--
		}
	}
	return nodes, first, identities
}

// add takes in a node's reply.
func (r *feedRead) add(reply wire.Reply) {
	p := reply.Response.Report
	if reply.Err != nil || p == nil {
		r.noteReply(reply)
		r.overloaded = r.overloaded || reply.Response.Status == wire.Overloaded
		r.backlog = r.backlog || errors.Is(reply.Err, wire.ErrBacklog)
		return
	}
	position := r.since.feeds[p.Node]
	if p.Cursor.Feed == 0 || p.Cursor.Feed != position.at.Feed {
		delete(r.next.feeds, p.Node)
		return
	}
	answer := *p
	answer.Records = position.with(p.Records)
	r.s.add(&answer)
	r.next.epoch = max(r.next.epoch, p.Epoch)
}

// awaitPlacement makes sure that the answers also cover replica sets which nodes knew of before
// this program did. The placement that has them is usually on its way.
func (r *feedRead) awaitPlacement() error {
	if r.next.epoch <= r.s.view.Generation() {
		return nil
	}
	for r.c.view().Generation() < r.next.epoch {
		if time.Since(r.began) > 5*listSlow || r.pause() != again {
			return ErrCursorLost
		}
	}
	r.s.view = r.c.view()
	for _, p := range r.s.parts {
		p.Same = false // that was said of the earlier placement
	}
	if !r.covers(func(identity string) bool { return r.s.parts[identity] != nil }) {
		return ErrCursorLost
	}
	return nil
}
