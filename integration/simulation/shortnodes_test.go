package simulation

import (
	"slices"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file makes scans and change feeds fail, so that the paths which stand in for them run, too.

func (n *node) isShort() bool { return slices.Contains(n.w.nodes[:n.w.plan.shortNodes], n) }

// rejects reports whether the node fails a request. In one seed of three, every other node fails all scans, so that
// some slots are prefilled and others are copied one by one.
func (n *node) rejects(req *wire.Request) bool {
	failsScans := n.w.seed%3 == 0 && slices.Index(n.w.nodes, n)%2 == 0
	return (req.Op == wire.OpScan && (failsScans || n.isShort())) || (req.Op == wire.OpFeeds && n.isShort())
}

// withinCapacity returns req so that the node has lost its change feed, sends short pages of snapshots, or sends more than its
// newest records.
func (n *node) withinCapacity(req *wire.Request) *wire.Request {
	if n == nil {
		return req
	}
	less := *req
	// A snapshot needs the feed only from one pass to the next, and nothing stands in for that. So two in three keep it.
	keepsFeed := req.List.Snapshot != nil && req.List.Snapshot.Pass%3 != 2
	if n.isShort() && !keepsFeed && less.List.Since != (wire.Cursor{}) {
		less.List.Since.Feed = 2 // the IDs of feeds are odd
	}
	if o := req.List.Snapshot; o != nil && o.Step == wire.ReadSnapshot && n.w.plan.shortPages {
		less.List.Snapshot = new(*o)
		less.List.Snapshot.PageKeys = 1 // so that senders fail in the middle of a list
	}
	if n.w.seed%3 == 0 && n == n.w.nodes[0] {
		less.Since = record.Version{}
	}
	return &less
}
